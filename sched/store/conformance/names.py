"""Names of handlers and queues that workers announce."""

import pytest
from rota.sched.base.errors import NotFound, Refused
from rota.sched.model.dead import DeadFilter
from rota.sched.model.names import Clash, HandlerRow, check_queue, find_handler
from rota.sched.timing.schedule import every
lazy from rota.sched.store.conformance.testbed import Cluster


def _announce(cluster: Cluster, app: str, *queues: str, handler: str = "welcome") -> list[Clash]:
    return cluster.run(cluster.store.announce([HandlerRow(handler, app, queues[0], {"title": app})], queues))


def _find(cluster: Cluster, name: str) -> HandlerRow:
    return find_handler(name, cluster.run(cluster.store.handlers()))


def test_apps_that_share_a_handler_name_keep_their_own_handlers(cluster: Cluster) -> None:
    assert _announce(cluster, "billing", "mail") == []
    assert _find(cluster, "welcome").app == "billing"
    assert _announce(cluster, "shop", "shop") == [Clash("welcome", ["billing", "shop"], [])]
    for app, queue in (("billing", "mail"), ("shop", "shop")):
        row = _find(cluster, f"{app}.welcome")
        assert (row.name, row.app, row.queue, row.schema) == ("welcome", app, queue, {"title": app})
    with pytest.raises(Refused, match=r"give its full name, billing\.welcome or shop\.welcome"):
        _find(cluster, "welcome")


def test_an_app_without_workers_makes_no_name_ambiguous(cluster: Cluster) -> None:
    _announce(cluster, "billing", "mail")
    cluster.testbed.pass_time(1795)
    _announce(cluster, "shop", "shop")
    with pytest.raises(Refused):
        _find(cluster, "welcome")
    cluster.testbed.pass_time(10)
    _announce(cluster, "shop", "shop")
    assert _find(cluster, "welcome").app == "shop"
    assert _find(cluster, "billing.welcome").app == "billing"
    assert "handlers" not in {check.name for check in cluster.run(cluster.store.checkup())}


def test_a_run_stays_alive_while_any_app_has_its_handler(cluster: Cluster) -> None:
    scheduler = cluster.join()
    _announce(cluster, "billing", "mail")
    cluster.submit(cluster.job(handler="welcome"))
    (dispatch,) = cluster.claim(scheduler)
    worker = cluster.join("worker")
    cluster.begins(worker, dispatch, handlers=["other"])
    cluster.testbed.pass_time(3000)
    _announce(cluster, "shop", "mail")
    cluster.testbed.pass_time(3000)
    assert not cluster.begins(worker, dispatch, handlers=["other"]).deaths


def test_a_name_stays_ambiguous_while_all_workers_are_down(cluster: Cluster) -> None:
    """Otherwise the app that stopped last would get the other app's jobs."""
    _announce(cluster, "billing", "mail")
    cluster.testbed.pass_time(60)
    _announce(cluster, "shop", "shop")
    cluster.testbed.pass_time(7 * 86_400)
    with pytest.raises(Refused):
        _find(cluster, "welcome")


def test_apps_that_share_a_handler_name_and_a_queue_degrade_the_status(cluster: Cluster) -> None:
    _announce(cluster, "billing", "mail")
    assert _announce(cluster, "shop", "shop", "mail") == [Clash("welcome", ["billing", "shop"], ["mail"])]
    assert "handler_clash" in cluster.run(cluster.store.status()).degraded
    cluster.testbed.pass_time(1801)
    _announce(cluster, "shop", "shop")
    assert "handler_clash" not in cluster.run(cluster.store.status()).degraded


def test_a_full_handler_name_selects_jobs_in_the_queues_of_its_app(cluster: Cluster) -> None:
    _announce(cluster, "billing", "mail", "bulk")
    _announce(cluster, "shop", "shop")
    for queue in ("mail", "bulk", "shop"):
        cluster.submit(cluster.job(queue=queue, handler="welcome", when=every(60)))
    for name, queues in {"billing.welcome": {"mail", "bulk"}, "shop.welcome": {"shop"}, "shop.other": set()}.items():
        assert {row["queue"] for row in cluster.find("job", handler=name)} == queues
    assert len(cluster.find("job", handler="welcome")) == 3


def test_an_unknown_name_is_refused_with_similar_ones(cluster: Cluster) -> None:
    _announce(cluster, "billing", "mail")
    with pytest.raises(NotFound, match=r"handler 'welcom' is unknown \(known: welcome\)"):
        _find(cluster, "welcom")
    with pytest.raises(NotFound, match=r"\(known: billing\.welcome\)"):
        _find(cluster, "biling.welcome")
    known = cluster.run(cluster.store.handlers())
    check_queue("mail", known)
    with pytest.raises(NotFound, match=r"queue 'mial' is unknown \(known: mail\)"):
        check_queue("mial", known)
    _announce(cluster, "shop", "shop-mail", handler="shop-tasks-send")
    with pytest.raises(NotFound, match=r"use 'shop-tasks-send'"):
        _find(cluster, "shop.tasks.send")
    with pytest.raises(NotFound, match=r"use 'shop-mail'"):
        check_queue("shop.mail", cluster.run(cluster.store.handlers()))


def test_a_filter_of_dead_runs_with_an_unknown_name_is_refused(cluster: Cluster) -> None:
    _announce(cluster, "billing", "mail")
    for which in (DeadFilter(handler="welcom"), DeadFilter(queue="mial")):
        with pytest.raises(NotFound):
            cluster.run(cluster.store.discard(which, "by ann"))
    assert cluster.run(cluster.store.discard(DeadFilter(handler="welcome", queue="mail"), "by ann")).total == 0
    _announce(cluster, "shop", "shop")
    with pytest.raises(Refused, match=r"shop\.welcome"):
        cluster.run(cluster.store.discard(DeadFilter(handler="welcome"), "by ann"))
    assert cluster.run(cluster.store.discard(DeadFilter(handler="welcome", queue="mail"), "by ann")).total == 0
