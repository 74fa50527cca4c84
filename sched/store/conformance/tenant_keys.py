"""Each tenant has its own job keys and names. A key or name cannot be in use both with a tenant and without one."""

from typing import Any

import pytest
from rota.sched.base.errors import Conflict, NotFound, Refused
from rota.sched.model.access import Right, Sender
from rota.sched.model.job import Call, JobRef, NewJob
from rota.sched.model.request import new_job
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.submit import submit_jobs
from rota.sched.store.transaction import Transaction
from rota.sched.timing.schedule import after, every
lazy from rota.sched.store.conformance.testbed import Cluster

_WAYS: dict[str, dict[str, Any]] = {
    "key": {"key": "pay"},
    "keep": {"key": "pay", "on_conflict": "keep"},
    "replace": {"key": "pay", "on_conflict": "replace"},
    "name": {"name": "pay"},
    "upsert": {"name": "pay", "on_conflict": "replace"},
}


def _job(tenant: str | None, way: str = "key", **more: Any) -> NewJob:
    when = more.pop("when", every("100d") if "name" in _WAYS[way] else after("100d"))
    return new_job(Call("send", {}, "mail"), when, tenant=tenant, **_WAYS[way], **more)


def _submit(cluster: Cluster, *jobs: NewJob) -> list[JobRef | Refused]:
    return cluster.run(submit_jobs(cluster.store, jobs))


def _find(cluster: Cluster, text: str, **how: Any) -> str:
    return cluster.run(Transaction("find", lambda: find_job(cluster.store, text, **how), use_indexes=True))


@pytest.mark.parametrize("way", _WAYS)
def test_tenants_share_a_key_or_name_with_each_other_but_not_with_a_job_without_one(cluster: Cluster, way: str) -> None:
    jobs = [_job(tenant, way) for tenant in ("acme", "globex", "initech")]
    *refs, refused = _submit(cluster, *jobs[:2], _job(None, way))
    refs += _submit(cluster, jobs[2])
    assert refs == [JobRef(job.id, duplicate=False) for job in jobs]
    for error in (refused, *_submit(cluster, _job(None, way))):
        assert isinstance(error, Conflict)
        assert "'pay' is in use with a tenant, but this submit has none" in str(error)
    (again,) = _submit(cluster, new := _job("globex", way))
    assert again == (JobRef(new.id, duplicate=False) if way == "replace" else JobRef(jobs[1].id, duplicate=True))
    assert {row["id"] for row in cluster.find("job")} == {jobs[0].id, again.id, jobs[2].id}


def test_a_tenant_cannot_take_the_key_or_name_of_a_job_without_one(cluster: Cluster) -> None:
    _submit(cluster, *(jobs := [_job(None), _job(None, "name")]))
    for way in _WAYS:
        (error,) = _submit(cluster, _job("acme", way))
        assert isinstance(error, Conflict)
        assert "'pay' is in use without a tenant, but this submit has tenant 'acme'" in str(error)
    assert {row["id"] for row in cluster.find("job")} == {job.id for job in jobs}


def test_a_key_is_free_for_a_job_without_a_tenant_once_no_tenant_holds_it(cluster: Cluster) -> None:
    def wait_for_expiry() -> None:
        for _ in range(2):
            cluster.testbed.pass_time(9 * 86_400)
            cluster.run_housekeeping()

    _submit(cluster, acme := _job("acme"), globex := _job("globex"))
    cluster.cancel(globex.id)
    wait_for_expiry()
    assert isinstance(_submit(cluster, _job(None))[0], Conflict)
    cluster.cancel(acme.id)
    cluster.testbed.pass_time(8 * 86_400)
    plain, acme = _job(None), _job("acme")
    assert _submit(cluster, plain) == [JobRef(plain.id, duplicate=False)]
    cluster.cancel(plain.id)
    cluster.testbed.pass_time(8 * 86_400)
    assert _submit(cluster, acme) == [JobRef(acme.id, duplicate=False)]
    assert isinstance(_submit(cluster, _job(None))[0], Conflict)


@pytest.mark.parametrize("way", ["key", "name"])
def test_a_look_up_without_a_tenant_works_while_it_is_unambiguous(cluster: Cluster, way: str) -> None:
    _submit(cluster, acme := _job("acme", way))
    assert _find(cluster, "pay") == _find(cluster, "pay", prefer="globex") == acme.id
    for text in ("pay", acme.id):
        with pytest.raises(NotFound):
            _find(cluster, text, tenant="globex")
    _submit(cluster, globex := _job("globex", way))
    for _ in ("scheduled", "cancelled"):
        with pytest.raises(Refused, match=r"several tenants have a job 'pay' \(acme, globex\): .* --tenant"):
            _find(cluster, "pay")
        assert (_find(cluster, "pay", tenant="acme"), _find(cluster, "pay", prefer="globex")) == (acme.id, globex.id)
        for job in (acme, globex):
            cluster.cancel(job.id)


def test_a_sender_finds_only_the_tenants_that_it_has_rights_for(cluster: Cluster) -> None:
    _submit(cluster, _job("acme", "name"), globex := _job("globex", "name"), _job("initech", "name"))
    cluster.run(cluster.store.access(allow=[Right("shop", "change", tenant="globex")]))
    assert _find(cluster, "pay", sender=Sender("shop", ["change"])) == globex.id
    cluster.run(cluster.store.access(allow=[Right("shop", "change", tenant="acme")]))
    with pytest.raises(Refused, match=r"\(acme, globex\): name the job by its job_id"):
        _find(cluster, "pay", sender=Sender("shop", ["change"]))


def test_a_schedule_that_has_used_up_its_runs_stays_ended_only_for_its_tenant(cluster: Cluster) -> None:
    once = every("1h", max_runs=1)
    _submit(cluster, acme := _job("acme", "upsert", when=once))
    cluster.testbed.pass_time(3601)
    assert len(cluster.claim(cluster.join())) == 1
    globex = _job("globex", "upsert", when=once)
    assert _submit(cluster, _job("acme", "upsert", when=once), globex) == [
        JobRef(acme.id, duplicate=True),
        JobRef(globex.id, duplicate=False),
    ]
