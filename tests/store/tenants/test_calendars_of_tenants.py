"""A tenant's calendars: only its own jobs and its own client reach them, and an erase deletes them."""

from contextlib import closing
from datetime import UTC, datetime

import pytest
from rota import App, Call, Client, Conflict, NotFound, Refused, Submission, UsageError, cron
from rota.testing import Sandbox

from tests.store.stores import on_every_store

PAY = Call("pay", {}, "mail")
LAST, BEFORE = "2060-03-31", "2060-03-30"  # a Wednesday and a Tuesday


def payday(calendar="office", start="2060-03-01T00:00:00Z"):
    return cron("0 17 L * *", calendar=calendar, roll="previous", start=start)


def day(client, job):
    return str(client.next_ticks(job, 1)[0].date())


@pytest.fixture
def client(user_store):
    with closing(Client(user_store.store, "ann")) as client:
        yield client


@on_every_store
def test_two_tenants_have_calendars_with_one_name(client):
    acme, globex = client.for_tenant("acme"), client.for_tenant("globex")
    acme.set_calendar("office", closed=[LAST])
    globex.set_calendar("office")
    jobs = client.submit_many([Submission(PAY, payday(), name="payroll", tenant=each) for each in ("acme", "globex")])
    assert [day(client, job) for job in jobs] == [BEFORE, LAST]
    assert (acme.set_calendar("office"), globex.set_calendar("globex/office", closed=[LAST])) == (1, 1)
    assert [day(client, job) for job in jobs] == [LAST, BEFORE]
    assert [each.name for each in client.calendars()] == ["acme/office", "globex/office"]
    assert acme.calendars() == [acme.calendar("office")] == [client.calendar("acme/office")]

    assert acme.submit(PAY, payday(), name="payroll").duplicate
    assert acme.submit(PAY, payday(), name="payroll", on_conflict="replace").duplicate
    assert not acme.update("payroll", calendar="office").changed
    with pytest.raises(Conflict, match="in use by payroll"):
        acme.delete_calendar("office")
    acme.set_calendar("plant", closed=[LAST])
    assert acme.update("payroll", calendar="plant").next.startswith(BEFORE)
    acme.delete_calendar("office")
    assert [each.name for each in client.calendars()] == ["acme/plant", "globex/office"]


@on_every_store
def test_nobody_else_reaches_the_calendar_of_a_tenant(client):
    client.for_tenant("globex").set_calendar("office", closed=[LAST])
    acme, before = client.for_tenant("acme"), client.calendars()
    job = acme.submit(PAY, payday("US"))
    for name, cause in (("office", "there is no calendar 'office'"), ("globex/office", "only that tenant can use it")):
        for each in (acme, client):
            with pytest.raises(UsageError, match=cause):
                each.submit(PAY, payday(name))
            with pytest.raises(UsageError, match=cause):
                each.update(job, calendar=name)
        with pytest.raises(NotFound, match="see `rota calendars`"):
            acme.calendar(name)
    with pytest.raises(NotFound):
        acme.delete_calendar("office")
    for request in (acme.set_calendar, acme.delete_calendar):
        with pytest.raises(UsageError, match="a calendar's name is 'globex/office'"):
            request("globex/office")
    assert (acme.calendars(), client.calendars()) == ([], before)


@on_every_store
def test_a_tenant_uses_a_shared_calendar_but_cannot_change_or_hide_it(client):
    acme = client.for_tenant("acme")
    acme.set_calendar("plant")
    for name in ("office", "plant"):
        client.set_calendar(name, closed=[LAST])
    assert [day(acme, acme.submit(PAY, payday(name))) for name in ("office", "plant")] == [BEFORE, LAST]
    with pytest.raises(Conflict, match="all tenants share a calendar 'office'"):
        acme.set_calendar("office")
    with pytest.raises(NotFound):
        acme.delete_calendar("office")
    assert acme.calendar("office") == client.calendar("office")
    assert acme.set_calendar("plant", closed=[LAST]) == 1


@on_every_store
def test_an_erase_deletes_only_the_calendars_of_its_tenant(client):
    others = ["ACME/office", "a-me/office", "a_me", "a_me2/office", "acme/office"]
    for name in (*others, "a_me/office"):
        client.set_calendar(name)
    client.for_tenant("a_me").submit(PAY, payday())
    client.set_limit("tenant:a_me", open=cron("* 9-17 * * *", calendar="a_me/office"))
    client.set_limit("tenant:acme", open=cron("* 9-17 * * *", calendar="a_me/office"))
    with pytest.raises(Refused, match="hours of limit tenant:acme use calendar a_me/office"):
        client.erase(tenant="a_me")
    client.unset_limit("tenant:acme")
    assert client.erase(tenant="a_me").jobs == 1
    assert [each.name for each in client.calendars()] == others


@pytest.mark.tier("core")
def test_submitted_and_declared_schedules_run_by_the_calendar_of_their_tenant():
    app, ran = App("wages"), []

    @app.handler
    def pay(who: str) -> None:
        ran.append(who)

    with Sandbox(app, start=datetime(2060, 3, 1, tzinfo=UTC)) as sandbox:
        for tenant, closed in (("acme", [LAST]), ("globex", [])):
            own = sandbox.client.for_tenant(tenant)
            own.set_calendar("office", closed=closed)
            own.submit(pay.call(tenant), payday())
        app.schedule("bonus", pay.call("acme"), payday(), tenant="acme")
        assert [len(sandbox.client.apply(app)) for _ in range(2)] == [1, 0]
        sandbox.advance("30d")
        assert ran == ["acme", "acme"]
        sandbox.advance("1d")
        assert ran[2:] == ["globex"]


def test_a_declared_schedule_takes_the_calendar_of_its_new_tenant():
    def declaring(tenant):
        app = App("mail")
        app.schedule("payroll", app.handler(name="pay")(lambda: None).call(), payday(), tenant=tenant)
        return app

    with Sandbox(App("mail"), start=datetime(2060, 3, 1, tzinfo=UTC)) as sandbox:
        client = sandbox.client
        for name in ("acme/office", "globex/office", "office"):
            client.set_calendar(name)
        for tenant, name in (("acme", "acme/office"), ("globex", "globex/office"), (None, "office")):
            client.apply(declaring(tenant))
            assert [(job["tenant"], job["schedule"]["calendar"]) for job in client.jobs()] == [(tenant, name)]


def test_a_full_name_has_a_limit():
    with Sandbox(App("wages")) as sandbox, pytest.raises(UsageError, match=r"with its tenant.*100"):
        sandbox.client.for_tenant("a" * 95).set_calendar("office")
