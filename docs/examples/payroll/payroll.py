"""A payroll that follows the business days of a company in Berlin."""

from rota import App, Context, cron

app = App("payroll")
app.calendar("office", base="DE-BE", closed={"2030-12-24/2030-12-31": "Winter break"})


@app.handler
def pay_salaries(ctx: Context) -> str:
    """Pays the month of the tick. `nominal_date` is that month's last day, also if the run comes earlier."""
    return f"salaries up to {ctx.nominal_date}"


@app.handler
def collect_timesheets() -> None:
    """Asks everybody for the hours of the past month."""


app.schedule(
    "salaries",
    pay_salaries.call(),
    # After an outage, each month still gets its run.
    cron("0 17 L * *", tz="Europe/Berlin", calendar="office", roll="previous", misfire="run_all"),
)
app.schedule(
    "timesheets", collect_timesheets.call(), cron("0 9 * * *", tz="Europe/Berlin", calendar="office", business_day=3)
)
