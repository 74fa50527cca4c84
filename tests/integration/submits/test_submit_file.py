"""`rota submit --file` with real stores."""

import json
import tracemalloc
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from typing import Literal

import psycopg
import pytest
from rota import App, Client
from rota.cli.files import submit_file
from rota.cli.main import app as command_line
from rota.sched.model.names import HandlerRow
from rota.sched.store import open_store
from typer.testing import CliRunner

app = App("shop")


@app.handler
def bill(invoice_id: int, customer: str = "") -> None: ...


@app.handler
def typed(
    number: float = 0,
    whole: int = 0,
    price: Decimal = Decimal(0),
    day: date | None = None,
    moment: datetime | None = None,
    paid: bool = False,  # noqa: FBT001, FBT002
    size: Literal["small", "large"] = "small",
    tags: list[str] | None = None,
    either: int | str = 0,
    key: str = "",
    prices: list[Decimal] | None = None,
) -> None: ...


@app.handler
def anything(**values) -> None: ...


@dataclass
class Shop:
    client: Client
    url: str

    def submit(self, data, *words, file="-"):
        env = {"ROTA_STORE": self.url, "ROTA_DEBUG": ""}
        return CliRunner().invoke(command_line, ["submit", "--file", file, *words], input=data, env=env)

    def jobs(self):
        return sorted(self.client.jobs(), key=lambda job: json.dumps(job["args"], sort_keys=True))

    def args(self):
        return [job["args"] for job in self.jobs()]


def opened(url):
    with Client.open(url) as client:
        rows = [HandlerRow(each.name, "shop", "shop", each.schema) for each in (bill, typed, anything)]
        client.run(client.store.announce(rows, ["shop"]))
        yield Shop(client, url)


@pytest.fixture
def shop(module_store_url):
    with psycopg.connect(module_store_url) as database:
        database.execute("delete from rota.job; delete from rota.key")
    yield from opened(module_store_url)


@pytest.fixture(params=["postgres", "sqlite"])
def each_shop(request, tmp_path):
    if request.param == "postgres":
        yield request.getfixturevalue("shop")
    else:
        open_store(url := f"sqlite:///{tmp_path}/jobs.db").migrate()
        yield from opened(url)


SAVED = {
    "clean": b'invoice_id,customer\n1,007\n2,"Zo\xc3\xab, Inc."\n',
    "german": "Rechnungen;\r\n;\r\nInvoice ID;CUSTOMER;\r\n1;007;\r\n;;\r\n2,00;Zoë, Inc.;\r\n".encode("utf-8-sig"),
    "unicode text": 'invoice_id\tcustomer\r\n1\t="007"\r\n2\tZoë, Inc.\r\n'.encode("utf-16"),
    "hint": "sep=|\rcustomer|invoiceId\r007|1\rcustomer|invoiceId\rZoë, Inc.|2.0".encode(),
    "padded": 'invoice_id, customer\n1, 007\n2, "Zoë, Inc."\n'.encode(),
    "lines": '{"invoice_id": 1, "customer": "007"}\r\n\r\n{"args": {"invoice_id": 2, "customer": "Zoë, Inc."}}'.encode(),
}


@pytest.mark.tier("core")
@pytest.mark.parametrize("form", SAVED)
def test_each_form_of_a_file_gives_the_same_jobs(shop, form):
    assert shop.submit(SAVED[form], "bill").stdout == "stored 2 jobs\n"
    assert shop.args() == [{"invoice_id": 1, "customer": "007"}, {"invoice_id": 2, "customer": "Zoë, Inc."}]
    assert shop.submit(SAVED["clean"], "bill").stdout == "stored 0 jobs, 2 already stored\n"


@pytest.mark.tier("core")
@pytest.mark.parametrize(
    ("column", "cell", "words", "value"),
    [
        ("number", "1,5", [], 1.5),
        ("number", "1.234", [], 1.234),
        ("number", "1,234", ["--decimal", "comma"], 1.234),
        ("whole", "1,234", ["--decimal", "point"], 1234),
        ("whole", "12\xa0345", [], 12345),
        ("price", "1.234,50", [], "1234.50"),
        ("prices", "[19.90, 2]", [], ["19.90", "2"]),
        ("day", "1.2.2030", [], "2030-02-01"),
        ("day", "1/2/2030 0:00", ["--dates", "mdy"], "2030-01-02"),
        ("moment", "1/13/2030 9:05 PM", ["--tz", "Europe/Paris"], "2030-01-13T21:05:00+01:00"),
        ("day", "2-Jan-2030", [], "2030-01-02"),
        ("paid", "TRUE", [], True),
        ("size", "Large", [], "large"),
        ("tags", '[""a""]', [], ["a"]),
        ("either", "7", [], 7),
        ("either", "007", [], "007"),
        ("key", "an argument", [], "an argument"),
    ],
)
def test_a_cell_gets_the_type_of_its_argument(shop, column, cell, words, value):
    done = shop.submit(f'{column}\n"{cell}"\n', "typed", *words)
    assert shop.args() == [{column: value}], done.output


@pytest.mark.tier("core")
@pytest.mark.parametrize(
    ("handler", "data", "messages"),
    [
        (
            "bill",
            'invoice_id,customer\n1,"two\nlines"\n\nx,a\n2\n3,a,b\n',
            ["row 4: ", "row 5: it ends", "row 6: it has 3"],
        ),
        ("bill", 'invoice_id,customer\n1,a\n2,"b\n3,c\n', ["row 3: it is not valid CSV"]),
        ("bill", "invoice_id,remark\n1,a\n", ["--ignore remark"]),
        ("bill", "1,a\n2,b\n", ["name the columns in a header"]),
        ("bill", ",invoice_id\n0,1\n", ["--ignore 1"]),
        ("bill", "invoice_id\n", ["has no jobs"]),
        ("bill", "invoice_id\n1\n1.23457E+11\n", ["row 3", "shortened"]),
        ("bill", "invoice_id,customer\n1,1.23457E+11\n2,#N/A\n", ["shortened", "spreadsheet formula error"]),
        ("bill", "invoice_id\n1.000\n", ["--decimal comma"]),
        ("bill", "invoice_id,key\n1,k\n2,k\n", ["row 3: row 2 has the same job key 'k'"]),
        ("bill", "invoice_id,handler\n1,typed\n", ["its handler is 'typed'"]),
        ("bill", "invoice_id,customer\n1,a\n2,Zoë\n".encode("cp1252"), ["line 3", "--encoding cp1252"]),
        ("bill", '{"invoice_id": 1}\n{"invoice_id": 1, "invoice_id": 2}\n{"inv', ["row 2", "twice", "row 3"]),
        ("bill", '[{"invoice_id": 1}]', ["jq -c"]),
        ("typed", "number;whole\n1.234;1\n", ["--decimal comma"]),
        ("typed", 'number\n1.234\n"1,5"\n', ["different decimal mark"]),
        ("typed", "day\n01/02/2030\n1/2/30\n47000\n", ["--dates dmy", "four-digit year", "row 4"]),
        ("typed", "moment\n2030-01-02 09:00\n", ["--tz"]),
        ("anything", "a,key\n1,2\n", ["job.key or args.key"]),
    ],
)
def test_a_bad_row_is_named_and_nothing_is_stored(shop, monkeypatch, handler, data, messages):
    monkeypatch.setattr("rota.cli.files.submit_file.BATCH", 1)
    done = shop.submit(data, handler)
    assert (done.exit_code, [each for each in messages if each not in done.output]) == (2, []), done.output
    assert shop.jobs() == []


def test_the_check_stops_after_ten_unreadable_rows(shop):
    done = shop.submit("invoice_id,customer\n" + "1\n" * 20, "bill")
    assert done.output.count("it ends after 1 of 2 cells") == 10
    assert done.output.splitlines()[-1].startswith("rota: nothing was stored, and the check stopped at row 11")


@pytest.mark.tier("core")
def test_the_options_of_a_row_override_those_of_the_command(shop):
    data = "handler,invoice_id,at,tenant,remark\nbill,1,2030-01-02 09:00,acme,x\nshop.bill,2,,,y\n"
    words = ["--at", "2031-01-01T00:00:00Z", "--tz", "Asia/Tokyo", "--tenant", "other", "--args", '{"customer": "c"}']
    done = shop.submit(data, *words, "--ignore", "Remark")
    assert [(job["args"]["customer"], job["tenant"], job["next_run_at"][:16]) for job in shop.jobs()] == [
        ("c", "acme", "2030-01-02T00:00"),
        ("c", "other", "2031-01-01T00:00"),
    ], done.output


def test_a_second_try_stores_only_the_rest_even_of_a_changed_file(each_shop, monkeypatch):
    real, calls = submit_file._submit, iter(range(9))

    def interrupted(*args, **options):
        answers = real(*args, **options)
        if not options["dry"] and next(calls) == 1:
            raise KeyboardInterrupt  # after the commit
        return answers

    monkeypatch.setattr("rota.cli.files.submit_file.BATCH", 2)
    monkeypatch.setattr(submit_file, "_submit", interrupted)
    first = each_shop.submit("invoice_id\n1\n2\n2\n3\n2\n4\n", "bill")
    assert (first.exit_code, "row 4 equals row 3" in first.output, "2 of 6 rows" in first.output) == (130, True, True)
    second = each_shop.submit("invoice_id\n5\n4\n3\n2\n2\n2\n1\n", "bill", "--skip-stored")
    assert second.stdout == "stored 3 jobs, 4 already stored\n"
    assert [args["invoice_id"] for args in each_shop.args()] == [1, 2, 2, 2, 3, 4, 5]


def test_a_different_file_with_a_stored_row_is_refused(each_shop, monkeypatch):
    monkeypatch.setattr("rota.cli.files.submit_file.BATCH", 1)
    each_shop.submit("invoice_id\n1\n2\n", "bill")
    assert each_shop.submit("invoice_id\n2\n1\n", "bill").exit_code == 0
    done = each_shop.submit("invoice_id\n3\n2\n", "bill")
    assert (done.exit_code, "row 3 of " in done.output, len(each_shop.jobs())) == (1, True, 2)
    for data, answer in (("3\n2\n", "stored 2 jobs\n"), ("3\n2\n4\n", "stored 1 job, 2 already stored\n")):
        assert each_shop.submit(f"invoice_id\n{data}", "bill", "--key", "tuesday").stdout == answer


def test_only_another_batch_or_tenant_stores_a_row_again(shop):
    data = "invoice_id\n1\n"
    assert "would store 1 job" in shop.submit(data, "bill", "--dry-run").stdout
    assert shop.submit(data, "bill").stdout == "stored 1 job\n"
    later = shop.submit(data, "bill", "--in", "1h")
    assert (later.exit_code, "with other options" in later.output, "--key NAME" in later.output) == (1, True, True)
    shop.client.cancel(shop.jobs()[0]["id"])
    assert shop.submit(data, "bill").exit_code == 1
    for words in (["--key", "monday"], ["--tenant", "acme"]):
        assert shop.submit(data, "bill", *words).stdout == "stored 1 job\n"


def test_a_key_of_another_job_is_found_before_anything_is_stored(each_shop, monkeypatch):
    monkeypatch.setattr("rota.cli.files.submit_file.BATCH", 1)
    each_shop.client.submit(bill.call(9), key="b")
    done = each_shop.submit("invoice_id,key\n1,a\n2,b\n", "bill")
    assert "row 3: job key 'b' belongs to job" in done.output
    assert each_shop.args() == [{"invoice_id": 9}]
    assert each_shop.submit("invoice_id,key\n1,a\n9,b\n", "bill").stdout == "stored 1 job, 1 already stored\n"


@pytest.mark.tier("long")
def test_memory_does_not_grow_with_the_file(shop, monkeypatch, tmp_path):
    def peak(rows):
        (tmp_path / "jobs.csv").write_text("invoice_id,customer\n" + "".join(f"{n},{rows:0400}\n" for n in range(rows)))
        tracemalloc.start()
        try:
            done = shop.submit("", "bill", file=str(tmp_path / "jobs.csv"))
            assert done.exit_code == 0, done.output
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    monkeypatch.setattr("rota.cli.files.submit_file.BATCH", 100)
    assert peak(400) * 2 > peak(4000)


@pytest.mark.parametrize("words", [["--args", '{"invoice_id": 1}'], ["--file", "-"]], ids=["one", "file"])
def test_meta_reaches_the_job(shop, words):
    line = ["submit", "bill", "--store", shop.url, *words, "--meta"]
    assert "--meta is '[1]'" in CliRunner().invoke(command_line, [*line, "[1]"]).output
    CliRunner().invoke(command_line, [*line, '{"request": "r-1"}'], input="invoice_id\n1\n")
    with psycopg.connect(shop.url) as database:
        assert database.execute("select policy -> 'meta' from rota.job").fetchall() == [({"request": "r-1"},)]


@pytest.mark.parametrize(
    ("first", "second", "words"),
    [
        ("price\n19.90", "price\n19.9", []),
        ("number\n2.0", '{"number": 2}', []),
        ("moment\n2030-01-01T09:00:00Z", '{"moment": "2030-01-01T10:00:00+01:00"}', []),
        ("whole,day\n1,", '{"whole": 1, "day": null}', []),
        ("whole,cron\n1,0 9 * * *", "whole,cron\n1,0 9 * * *", ["--tz", "Europe/Paris"]),
    ],
    ids=["decimal", "float", "instant", "null", "zone"],
)
def test_another_spelling_or_zone_makes_no_second_job(shop, first, second, words):
    assert shop.submit(first, "typed").stdout == "stored 1 job\n"
    shop.submit(second, "typed", *words)
    assert shop.submit(second, "typed", *words, "--skip-stored").stdout == "stored 0 jobs, 1 already stored\n"
    assert len(shop.jobs()) == 1


def test_text_that_only_looks_like_the_same_number_is_another_job(shop):
    for text in ("19.90", "19.9"):
        assert shop.submit(f"key\n{text}", "typed").stdout == "stored 1 job\n"


def test_quotes_keep_their_spaces_in_a_padded_file(shop):
    shop.submit('invoice_id, customer\n1, "  x "\n2,  y  \n', "bill")
    assert [args["customer"] for args in shop.args()] == ["  x ", "y"]


@pytest.mark.parametrize(
    ("data", "words", "remedy"),
    [
        (" key \n-------\n a@x\n(1 row)\n", [], "psql --csv"),
        ("key,at\na,1899-12-30 09:00\n", ["--tz", "UTC"], "time without a date"),
    ],
    ids=["psql", "no date"],
)
def test_what_would_be_misread_is_refused(shop, data, words, remedy):
    done = shop.submit(data.encode(), "typed", *words)
    assert (done.exit_code, shop.jobs()) == (2, [])
    assert remedy in " ".join(f"{done.stderr} {done.exception}".split())


def test_an_import_rejects_a_line_whose_former_schedule_still_runs(shop):
    row = HandlerRow("rota_command", "shop", "shop", {"type": "object"})
    shop.client.run(shop.client.store.announce([row], ["shop"]))

    def imported(path):
        text, env = f"PATH={path}\n0 3 1 1 * backup\n", {"ROTA_STORE": shop.url}
        return CliRunner().invoke(command_line, ["import", "crontab", "-", "--tz", "UTC"], input=text, env=env).stderr

    assert imported("/bin") == imported("/bin") == ""
    (old,) = shop.jobs()
    assert f"rota cancel {old['name']}" in imported("/usr/bin")
    assert shop.jobs() == [old]
    shop.client.cancel(old["name"])
    assert (imported("/usr/bin"), len(shop.jobs())) == ("", 1)


def test_a_cell_may_be_as_large_as_arguments(shop):
    assert shop.submit(f"invoice_id,customer\n1,{'x' * 1_000_000}\n", "bill").stdout == "stored 1 job\n"
    assert shop.args() == [{"invoice_id": 1, "customer": "x" * 1_000_000}]


@pytest.mark.tier("core")
def test_a_number_of_json_keeps_its_digits_for_a_decimal(shop):
    exact = "0.10000000000000000001"
    lines = f'{{"price": 19.90, "number": 1.50, "meta": {{"rate": 0.10}}}}\n{{"args": {{"prices": [{exact}, 20]}}}}'
    done = shop.submit(lines, "typed")
    assert shop.args() == [{"number": 1.5, "price": "19.90"}, {"prices": [exact, "20"]}], done.output
    for data, word in (
        ("price,number\n19.90,1.5\n", "stored 1 job"),
        ('{"price": 19.90, "number": 1.50}', "stored 0 jobs"),
    ):
        done = shop.submit(data, "typed", "--key", "prices")
        assert (done.exit_code, done.stdout.startswith(word)) == (0, True)


@pytest.mark.tier("core")
@pytest.mark.parametrize(
    ("cells", "result"),
    [
        (["01/02/2030", "03/04/2030", "25/04/2030"], ["2030-02-01", "2030-04-03", "2030-04-25"]),
        (["4/25/2030", "1/2/2030"], ["2030-01-02", "2030-04-25"]),
        (["25/04/2030", "04/26/2030"], ["2030-04-25", "2030-04-26"]),
        (["25/04/2030", "01/02/2030", "04/26/2030"], "both 25/04/2030 and 04/26/2030"),
        (["25/04/2030", "04/26/2030", "01/02/2030"], "both 25/04/2030 and 04/26/2030"),
        (["01.02.2030", "02/25/2030"], "both 01.02.2030 and 02/25/2030"),
        (["02/25/2030", "01.02.2030"], "both 01.02.2030 and 02/25/2030"),
        (["01/02/2030", "2030-04-25", "25.04.2030"], "--dates dmy"),
    ],
)
def test_one_date_of_a_column_settles_the_order_of_day_and_month(shop, cells, result):
    done = shop.submit("day,moment\n" + "".join(f"{cell},12/31/2030 9:00\n" for cell in cells), "typed", "--tz", "UTC")
    assert [args["day"] for args in shop.args()] == (result if isinstance(result, list) else [])
    assert isinstance(result, list) or result in " ".join(done.output.split())
