"""People see no secret in arguments, results, steps and signals, and cannot store a mask in its place."""

import pytest
from rota import Context, NoRetry, after
from rota.sched.base.masks import mask_json

from tests.store.monitoring.test_filters_in_interfaces import pages, rota
from tests.store.steps import test_steps_interfaces
from tests.store.stores import on

pytestmark = on("sqlite")
shop, said = test_steps_interfaces.shop, test_steps_interfaces.said
ARGS = {"api_key": "TOPSECRET", "url": "postgres://ann:TOPSECRET@db/shop", "note": "plain"}


@pytest.fixture
def embed(shop):
    def embed(ctx: Context, api_key: str = "", url: str = "", note: str = ""):
        if note == "fail":
            raise NoRetry("no")
        ctx.step("log in", lambda: {"token": api_key})
        ctx.wait_for("go")
        return {"headers": [{"name": "password", "value": api_key}]}

    shop.client.cancel(shop.submit(embed))
    return lambda when=None, **args: shop.client.submit(
        shop.app.handlers["embed"].call(**ARGS | args), when or after(0)
    )


def test_no_screen_shows_a_secret_but_json_has_it(shop, said, embed):
    done, later = embed(), embed(after("1h"))
    shop.client.signal(done, "go", {"secret": "TOPSECRET"})
    assert shop.run() == ["succeeded"]
    shop.client.update(later, arg={"api_key": "TOPSECRET2"})
    addresses = (
        f"/job?id={done.id}",
        f"/job?id={later.id}",
        "/runs?list=ended",
        "/runs?list=upcoming",
        f"/do?do=cancel&id={later.id}",
    )
    screens = [said("show", done.id), said("show", later.id), *pages(shop.user_store.url, *addresses)]
    assert [("TOPSECRET" in each, "***" in each, "plain" in each) for each in screens] == [(False, True, True)] * 7
    assert rota("show", done.id)[0]["history"][0]["args"] == ARGS


def test_an_edit_cannot_store_a_mask(shop, said, embed, capsys):
    dead, later = embed(note="fail"), embed(after("1h"))
    assert shop.run() == ["dead"]
    (form,) = pages(shop.user_store.url, f"/do?do=update&id={later.id}")
    assert ("TOPSECRET" in form, 'name="args"' in form, "was:args" in form) == (False, False, False)
    for command, job, one in (("update", later, "--arg"), ("redrive", dead, "--set-arg")):
        for words in ((one, "api_key=***"), ("--args", '{"url": "postgres://ann:***@db/shop"}')):
            with pytest.raises(SystemExit):
                said(command, job.id, *words)
            assert "only stands for its secret" in capsys.readouterr().err
    said("update", later.id, "--arg", "note=***bold***")
    assert shop.client.get(later).job["args"] == ARGS | {"note": "***bold***"}


def test_a_cut_does_not_reveal_the_beginning_of_a_secret(user_store):
    assert mask_json("postgres://ann:TOPSECRET@db/shop", 21) == '"postgres://ann:***@…'
