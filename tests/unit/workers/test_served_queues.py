"""The queues that a worker serves."""

from rota import App
from rota.workers.served_queues import served_queues


def test_a_worker_serves_its_apps_queues_or_the_chosen_ones_and_warns_of_likely_typos(caplog):
    app = App("billing")
    app.handler(queue="mail")(print_nothing)
    assert served_queues(app, ()) == ["billing", "mail"]
    assert served_queues(app, ("mail",)) == ["mail"]
    assert caplog.messages == []
    assert served_queues(app, ("mail", "mial")) == ["mail", "mial"]
    assert "declares queue mial (they declare billing, mail)" in caplog.text


def print_nothing():
    pass
