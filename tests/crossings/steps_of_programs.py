"""The ways in which jobs and schedules get into the store.

No two runs are due at the same microsecond. Postgres would order them by their places on disk, which no seed can repeat.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

from rota import Conflict, NotFound, Submission, after, cron

from tests.crossings.apps import VERSIONS, title
from tests.crossings.dice import DEPTH, Impossible, step
from tests.crossings.model import HISTORY, Job, expect

if TYPE_CHECKING:
    from rota import App
    from rota.sched.model.job import Call, JobRef

    from tests.crossings.dice import Dice
    from tests.crossings.world import World

MOST_JOBS = 25
"""Programs submit nothing while this many jobs are alive."""
KEY_LIFE = timedelta(days=7)
EXPIRES = timedelta(minutes=5)


def draft(world: World, dice: Dice, **fields: Any) -> tuple[Job, Call]:
    """A new job from the latest code, which older workers may not understand."""
    if sum(job.alive for job in world.model.jobs.values()) >= MOST_JOBS:
        raise Impossible
    queue, name = dice.choice(dice.handlers)
    handler, number = VERSIONS[queue][-1].handlers[name], next(world.model.numbers)
    args = {"n": number, "customer": dice.choice(dice.customers)}
    if "memo" in handler.schema["properties"] and dice.chance(0.25):
        args["memo"] = "new"
    fields |= {} if fields.get("recurring") else dice.order()
    return Job("", f"job-{number}", queue, name, args, world.now, **fields), handler.call(**args)


def note(world: World, job: Job, ref: JobRef, delay: timedelta = timedelta()) -> None:
    expect(not ref.duplicate, f"{job} is new, but the submit has returned an earlier job")
    job.id = ref.id
    world.model.jobs[job.id] = job
    if not job.recurring:
        job.run().due = world.now + delay
    line_up(world, job)


def line_up(world: World, job: Job) -> None:
    world.model.line_up(job)
    if job.order_key:
        world.say(f"  {job} lines up with {job.order}")


def delay(dice: Dice) -> timedelta:
    return timedelta(minutes=dice.choice((0, 0, 0, 0, 2, 30 * 24 * 60)))


@step(2, always=True)
def submit(world: World, dice: Dice) -> None:
    (job, call), later = draft(world, dice, tenant=dice.choice((None, "acme"))), delay(dice)
    job.expires = EXPIRES if job.order_key and dice.chance(0.4) else None
    world.say(f"submit {job} {job.args} for tenant {job.tenant} in {later} with expires={job.expires}")
    note(
        world, job, world.client.submit(call, after(later), tenant=job.tenant, expires=job.expires, **job.order), later
    )


@step(2, always=True)
def submit_many(world: World, dice: Dice) -> None:
    drafts = [draft(world, dice) for _ in range(dice.randint(3, 7))]
    world.say(f"submit {', '.join(f'{job} {job.args}' for job, _ in drafts)}")
    refs = world.client.submit_many(
        Submission(call, after(timedelta(microseconds=n)), **job.order) for n, (job, call) in enumerate(drafts)
    )
    world.tick()
    for (job, _), ref in zip(drafts, refs, strict=True):
        note(world, job, ref)


@step(3)
def submit_with_key(world: World, dice: Dice) -> None:
    submit_under_key(world, dice, dice.choice(("a", "a", "b")), ("refuse", "keep", "replace", "replace"))


def submit_under_key(world: World, dice: Dice, key: str, modes: tuple[str, ...]) -> None:
    """Submits under a key that another job may have. Sometimes it does so in a transaction, which may roll back."""
    other = world.model.holders.get(key)
    (job, call), later = draft(world, dice, key=key, tenant=other and other.tenant), delay(dice)
    mode = dice.choice(modes)
    how = dice.choice(("by itself", "by itself", "and commit", "and roll back"))
    world.say(f"submit {job} {job.args} in {later} with key {job.key} and on_conflict={mode} {how}")
    try:
        with world.database.engine.connect() as connection:
            options = {"key": job.key, "on_conflict": mode, "connection": None if how == "by itself" else connection}
            ref = world.client.submit(call, after(later), tenant=job.tenant, **options, **job.order)
            if how == "and roll back":
                return
            connection.commit()
    except Conflict:
        taken = other is not None and _has_its_key(world, other)
        expect(mode == "refuse" and taken, f"{job} is refused, although its key is free")
        return
    if other is not None and mode == "refuse":
        expect(not _has_its_key(world, other), f"{job} got the key of {other}")
    elif other is not None and other.alive and mode == "keep":
        expect(ref.id == other.id, f"{job} was stored next to {other}, which it should have kept")
        return
    elif other is not None and mode == "replace":
        job.replaces = [*other.replaces, other]
        other.replaced = other.alive or world.now < other.keyed_at + KEY_LIFE
        other.cancel()
        if other.blocks and (other.replaced or not world.client.get(other.id).dead):  # an old key may be forgotten
            other.run().state = "discarded"
        _replace_members(world, other, sure=other.submitted > world.now - HISTORY)
        for member in world.model.blockers():
            if member.own and (member.replaced or member.doubtful) and not world.client.get(member.id).dead:
                member.run().state = "discarded"
            expect(not (member.own and member.replaced and member.blocks), f"{member} is replaced, but blocks its key")
    elif other is not None:
        other.kept_out = other.run().state == "dead"
    note(world, job, ref, later)
    world.model.holders[job.key] = job


def _has_its_key(world: World, job: Job) -> bool:
    """The model has no time of a job's end, so this reads it from the history."""
    if job.alive or job.run().state == "dead":
        return True
    with suppress(NotFound):
        ends = [datetime.fromisoformat(row["ended_at"]) for row in world.client.get(job.id).history]
        return world.now < max([job.keyed_at, *ends]) + KEY_LIFE
    return False


@step(4, since=DEPTH)
def keep_after_death(world: World, dice: Dice) -> None:
    other = dice.one(job for job in world.model.holders.values() if job.run().state == "dead")
    job, call = draft(world, dice, key=other.key, tenant=other.tenant, replaces=other.replaces)
    world.say(f"submit {job} {job.args} with the key of {other}, which is dead, and on_conflict=keep")
    note(world, job, world.client.submit(call, key=job.key, tenant=job.tenant, on_conflict="keep", **job.order))
    other.kept_out, world.model.holders[job.key] = True, job


def _replace_members(world: World, batch: Job, *, sure: bool) -> None:
    """A replacement has to end the members that exist only for the batch, and must spare those that another living job needs."""
    for job in batch.needs:
        if not (job.own and job.alive):
            job.replaced |= sure and job.own and world.model.waiters(job) == [batch]
            job.doubtful |= job.own and not job.replaced
            _replace_members(world, job, sure=False)
            continue
        view, others = world.client.get(job.id), [each for each in world.model.waiters(job) if each is not batch]
        reasons = [row.get("reason") or row.get("cancel_reason") or "" for row in (*view.history, *view.runs)]
        ended = any(reason.startswith("cancelled by job") for reason in reasons)
        expect(ended or others or not sure or job.cancelled, f"{batch} is replaced, but its member {job} goes on")
        if ended:
            job.cancel()
            job.replaced = True
        else:
            job.doubtful = True
        _replace_members(world, job, sure=sure and ended)


@step(0.5)
def submit_schedule(world: World, dice: Dice) -> None:
    if sum(job.hours is not None for job in world.model.jobs.values()) >= 2:
        raise Impossible
    job, call = draft(world, dice, recurring=True, hours=dice.choice((1, 12)), most=dice.choice((None, None, 2)))
    policies = {"overlap": dice.choice(("allow", "skip", "wait")), "max_runs": job.most}
    job.alone = policies["overlap"] != "allow"
    if dice.chance(0.3):
        policies |= {"misfire": "run_all", "catchup_limit": 3}
    world.say(f"submit {job} {job.args} every {job.hours} h with {policies}")
    when = cron(f"{job.args['n'] % 59 + 1} */{job.hours} * * *", **policies)
    note(world, job, world.client.submit(call, when, name=job.name))


@step(1)
def apply(world: World, dice: Dice) -> None:
    """A deploy stores the schedules that its version declares."""
    model, client, prune = world.model, world.client, dice.chance(0.5)
    app = model.applied if model.applied and dice.chance(0.4) else dice.choice(VERSIONS["pay"])
    world.say(f"apply {title(app)} with prune={prune}")
    planned, done = (client.apply(app, prune=prune, dry_run=dry) for dry in (True, False))
    expect([each[:2] for each in planned] == [each[:2] for each in done], f"the dry run said {planned}, not {done}")
    changed = [each.name for each in done if each.what in {"added", "changed"}]
    expect(app is not model.applied or not changed, f"the same code has changed {changed}")
    model.applied = app
    paused = {job.name for job in model.jobs.values() if job.declared and job.alive and job.paused}
    rows = {row["id"]: row for row in client.schedules() if row["policy"] and row["policy"].get("app")}
    _note_declared(
        world,
        app,
        rows,
        {each.name for each in done if each.what == "changed" or (each.what == "removed" and each.name in paused)},
    )
    expect("report" not in app.schedules or "report" in [row["name"] for row in rows.values()], "report is not stored")


def _note_declared(world: World, app: App, rows: dict[str, Any], edited: set[str]) -> None:
    """Notes the schedules that have ended, and the new ones. A pause belongs to the name."""
    jobs = world.model.jobs
    before = {job.name: job for job in jobs.values() if job.declared}
    for name, job in before.items():
        if job.alive and job.id not in rows:
            job.over = True
            if name in edited:
                job.cancel()
    for id_, row in rows.items():
        name = row["name"]
        if id_ not in jobs:
            job = jobs[id_] = Job(id_, name, app.name, row["handler"], row["args"], world.now)
            job.recurring = job.declared = True
            job.most, job.paused = app.schedules[name].when.max_runs, name in before and before[name].paused
        expect(row["paused"] == jobs[id_].paused, f"the apply has changed the pause of {name}")
