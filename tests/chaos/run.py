"""Submit jobs while processes, servers, connections, messages and clocks fail, and check that every job has one effect.

    make chaos SECONDS=120 JOBS=1500 SEED=7 FAULTS=broker,cut    (all optional)

The seed determines the jobs and the faults (plan.py). If a kind of fault has hit no run in flight, the run repeats it.
After the last fault, the run waits until all jobs have ended, and compares the acknowledged jobs with their effects.
The exit status is 1 if a job was lost or had its effect twice, if the last step of a batch ran early, or if a node exited unexpectedly.
It is also 1 if a step lost or doubled its effect, if a run sleeps for good, or if work did not resume within 60 seconds after a silence.
The same holds if the effects of an order key differ from the order of their commits, or if a key stays blocked.
It also holds if the write of a child or the signal of a submit is lost or doubled.
In these cases, the logs are kept.

The last line of output is one JSON object. In addition to the demo's figures, it has:

    parts                   rows that handlers wrote beside their effects: by ctx.write, by jobs of ctx.follow, and in portions
    ticks                   ticks that the schedules owed
    last_steps              jobs with `needs` (batches.py). last_steps_early, _twice and _never fail the run, as does members_twice
    backfills               answered backfills, which added backfilled_ticks. ticks_twice and ticks_never fail the run
    flows                   jobs with steps, a sleep and a wait (flows.py). Their waits are waits_signalled or waits_timed_out
    steps_lost, _twice      effects of their steps. They fail the run, as do results_wrong and asleep_for_good
    ordered                 committed jobs with an order key (ordering.py), of which ordered_redriven died and were redriven
    ordered_rollbacks       transactions with such jobs that rolled back
    out_of_order            effects that overtook an earlier commit. They fail the run, as does keys_blocked
    ordered_lost, _twice    effects of those jobs. They fail the run, as does ordered_unwanted: effects of jobs that rolled back
    relatives               parents and children (families.py). children_lost, _twice and _misheard fail the run, as does parents_asleep
    signals                 signals of start-or-signal submits (start_signals.py), and `chats` the jobs that have handled them
    signals_lost, _twice    they fail the run, as do signals_unsent, and signals_unwanted: those of submits that rolled back
    faults                  for each kind, the number of faults (n), and of those that hit runs in flight (in_flight)
    most_limited            the most runs that were active at a time under a limit of three
    most_changing           the same under a limit of two or three, which each deploy renames (versions.py)
    versions                the number of versions of the app that were deployed
    guard_copies            messages of long runs that workers replaced by copies before the acknowledgement timeout
    stale_writes_rejected   rejected writes of attempts that had lost their run
    recovery_p50_s, _max_s  seconds from a fault to the first effect of a run that it hit, including the handler's time
    bad_exits               unexpected exits of nodes
    restarts                nodes that exited by themselves. With only failover, silence, delete and rule, any restart fails the run
    failovers               for each way to lose the primary (failover.py), the seconds until promotion and until recovery
    silent_connections      connections that were silenced (silence.py). Their nodes used silent_used of them, and the others were idle
    silent_close_max_s      the longest time from the first use of a silent connection to its close
    silence_resume_max_s    the longest time from a silence until work had resumed, including the handlers' time
    silences_overdue        silences for which one of these times exceeded 60 seconds. They fail the run
"""

from __future__ import annotations

import argparse
import json
import secrets
import statistics
import sys
import threading
import time
from collections import Counter
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "compose" / "demo"))
sys.path.append(str(ROOT))  # last, or `sched` would hide the standard library's

from accounts import Accounts, Acknowledged  # noqa: E402 - found by the line above, as are the others
from app import service  # noqa: E402
from batches import Batches  # noqa: E402
from families import Families  # noqa: E402
from faults import Faults  # noqa: E402
from flows import Flows  # noqa: E402
from load import AmqpSender, ApiSender, Canceller, Command, retry_until_answered, schedules  # noqa: E402
from ordering import SUBMITTERS, Orders  # noqa: E402
from plan import JOBS_PER_SECOND, KINDS, OF_ONE_SERVER, OF_RABBITMQ, SHORTEST, SURVIVED, USUAL, Plan, again, draw  # noqa: E402
from progress import Progress  # noqa: E402
from releases import Releases  # noqa: E402
from rota import Client, Unreachable  # noqa: E402
from servers import signals  # noqa: E402
from servers.errors import ServerError  # noqa: E402
from servers.process import wait_until  # noqa: E402
from start_signals import SENDERS, SIGNALS, Chats  # noqa: E402
from versions import BONUS, MOST  # noqa: E402
from world import World, open_world  # noqa: E402

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from plan import Batch

ANSWERED = 120.0
"""Seconds to wait for unanswered commands after the last fault."""
SETTLE = 240.0
"""Seconds to wait for the remaining runs after that."""
SLOW = 30.0
"""If a recovery takes more seconds than this, print everything the store has about the job."""
NOTICE = 60.0
"""Seconds to wait for threads that are in the middle of a fault."""
REPEATS = 20
"""The most extra faults of a kind that has not hit a run in flight."""

TABLES = {
    "rota.job": "id",
    "rota.run": "job_id",
    "rota.dead": "job_id",
    "rota.history": "job_id",
    "rota.step": "job_id",
    "rota.signal": "job_id",
    "rota.order_place": "job_id",
    "demo_submitted": "job",
    "demo_family": "job",
    "demo_chat": "job",
    "demo_effect": "job",
    "demo_plain": "job",
    "demo_seen": "job",
    "demo_part": "job",
}
"""Tables that may have rows about a job, and the column with the job's id."""
DEAD = """
select job_id::text || '@' || to_char(scheduled_for at time zone 'utc', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'), handler, args
from rota.dead
"""
ACTIVE = """
select count(*)::int from rota.run where handler = %s and (state = 'running' or state = 'waiting' and ready_at is null and waits_for is null)
"""
FIXED = ("broken", "poison", "ordered")
"""Handlers that succeed when they are redriven with `fixed`."""
RECOVERED = """
select extract(epoch from e.time - %s)::float8, e.job::text from unnest(%s::uuid[], %s::timestamptz[]) as r (job, tick)
join (select * from demo_effect union all select * from demo_plain) e using (job, tick) where e.time > %s
order by e.time limit 1
"""


class Run:
    """One run of chaos."""

    def __init__(self, world: World, plan: Plan, progress: Progress, signalled: int) -> None:
        self.world = world
        self.plan = plan
        self.progress = progress
        self.acks = Acknowledged()
        self.accounts = Accounts(self.acks, world.database.rows)
        self.amqp = AmqpSender(world, self.acks)
        second = ApiSender(world, self.acks) if world.alone else self.amqp
        self.senders: dict[str, ApiSender | AmqpSender] = {"api": ApiSender(world, self.acks), "amqp": second}
        self.canceller = Canceller(world, self.acks, self.amqp)
        self.releases = Releases(world, self.acks)
        self.batches = Batches(world.store_url, world.database.rows, plan.seed, plan.seconds)
        self.flows = Flows(world.store_url, world.database.rows, plan.seed)
        self.orders = Orders(world.database.url, world.database.rows, plan.seed)
        self.families = Families(world.store_url, world.database.rows, plan.seed)
        self.chats = Chats(world.store_url, world.database.url, world.database.rows, plan.seed, signalled)
        self.parts = (self.flows, self.orders, self.families, self.chats)
        self.faults = Faults(world, self.submit, self.releases.release)
        self.client = Client.open(world.store_url)
        self._redriving: set[str] = set()
        """Runs with an unanswered redrive command by AMQP."""
        self._redriven: SimpleQueue[tuple[str, int]] = SimpleQueue()
        """Answered redrive commands by AMQP: the run, and the number of runs that the answer reports."""
        self._redrives = 0
        self._most_active = {"limited_effect": 0, "changing_effect": 0}
        self.threads: list[threading.Thread] = []

    def go(self) -> dict[str, Any]:
        """Cause the faults, wait for all jobs to end, and return the figures."""
        try:
            self._break()
            self._settle()
        finally:
            with signals.ignored():
                self.world.stopping.set()
                self.flows.end()
                self.orders.end()
                self.families.end()
                self.batches.stop(0.0)
                for thread in self.threads:
                    thread.join(NOTICE)
                self.client.close()
        self.progress.log("draining the nodes")
        self.world.crew.finish()
        return self._figures()

    def submit(self, batch: Batch) -> None:
        """Pass a batch to its sender."""
        self.senders[batch.sender].put(batch)

    def _break(self) -> None:
        """Submit the jobs and cause the faults of the plan."""
        self.progress.restart()
        schedules(self.world.store_url, self.acks)
        self.batches.start()
        for sender in self.senders.values():
            self._thread(sender.run)
        self._thread(self.canceller.run)
        self._thread(self.flows.submit)
        self._thread(self.flows.signal, self.world.stopping)
        for number in range(SUBMITTERS):
            self._thread(self.orders.submit, number)
        self._thread(self.families.submit)
        for number in range(SENDERS):
            self._thread(self.chats.send, number, self.plan.seconds, self.world.stopping)
        self._thread(self._watch_limit)
        self._thread(self.faults.silences.watch)
        lanes = {kind.lane for kind in KINDS.values()}
        busy = [self._thread(self._feed), *(self._thread(self._lane, lane) for lane in lanes)]
        self._attend(busy)
        self._attend([self._thread(self._repeat_misses, lane) for lane in lanes])

    def _attend(self, busy: list[threading.Thread]) -> None:
        """Show the progress and redrive dead runs until the threads have ended."""
        while any(thread.is_alive() for thread in busy):
            self._show()
            self._redrive()
            time.sleep(0.5)

    def _thread(self, target: Callable[..., None], *args: Any) -> threading.Thread:
        def guarded() -> None:
            try:
                target(*args)
            except BaseException as error:  # noqa: BLE001 - counted as lost and printed in the summary
                if not self.world.stopping.is_set():
                    self.acks.errors.append(f"{target.__name__}: {error!r}")

        thread = threading.Thread(target=guarded, name=target.__name__, daemon=True)
        self.threads.append(thread)
        thread.start()
        return thread

    def _watch_limit(self) -> None:
        """Count the runs that are active under a limit, by the ledger. A frozen worker may execute more when it wakes up."""
        while not self.world.stopping.wait(0.1):
            for handler, most in self._most_active.items():
                self._most_active[handler] = max(most, self.accounts.value(ACTIVE, handler))

    def _feed(self) -> None:
        for batch in self.plan.batches:
            self._wait_for(batch.at)
            self.submit(batch)

    def _lane(self, lane: Any) -> None:
        for fault in self.plan.of(lane):
            self._wait_for(fault.at)
            if self.world.stopping.is_set():
                return
            self.faults.run(fault)

    def _repeat_misses(self, lane: Any) -> None:
        """Repeat each kind of fault until it has hit a run in flight. On a slow machine, the planned ones may all miss."""
        for kind in {fault.kind for fault in self.plan.of(lane)}:
            for number in range(1, REPEATS + 1):
                if self.world.stopping.is_set() or any(hit.runs for hit in self.faults.hits if hit.kind == kind):
                    break
                self.faults.run(again(self.plan.seed, kind, number))

    def _wait_for(self, at: float) -> None:
        self.world.stopping.wait(max(0.0, self.progress.begun + at - time.monotonic()))

    def _settle(self) -> None:
        """Wait until all commands are answered and every schedule has ticked again, then redrive until all jobs have ended."""
        self.progress.log("no more faults: waiting for the remaining jobs")
        self.flows.end()
        self.orders.end()
        self.families.end()
        self.batches.stop(ANSWERED)
        if not self._reaches(lambda: all(sender.idle for sender in self.senders.values()), ANSWERED):
            self.acks.errors.append(f"some submissions were not answered within {ANSWERED:.0f} s")
        if not self._reaches(lambda: self.canceller.idle, ANSWERED):
            self.acks.errors.append(f"some jobs could not be cancelled within {ANSWERED:.0f} s")
        last = self.accounts.value("select count(*) from demo_effect")
        newer = "select count(distinct job) from (select job from demo_effect order by time offset %s) e where job = any(%s::uuid[])"
        ids = list(self.acks.schedules)
        if not self._reaches(lambda: self.accounts.value(newer, last, ids) == len(ids), SETTLE):  # behind the backlog
            self.acks.errors.append(f"some schedules did not tick again within {SETTLE:.0f} s")
        for job in self.acks.schedules:
            retry_until_answered(self.world, partial(self.client.cancel, job))
        self._reaches(lambda: self._bonuses() > 0, SETTLE)
        self._reaches(self.faults.silences.settled, SETTLE)  # a drain would close their connections
        self.releases.end()
        self._reaches(lambda: self._redrive() and self.batches.settled(), SETTLE)
        self.batches.cancel_schedules()
        self._reaches(lambda: self._redrive() and self.flows.settled(), SETTLE)
        self._reaches(lambda: self._redrive() and self.orders.settled(), SETTLE)
        self._reaches(lambda: self._redrive() and self.families.settled(), SETTLE)
        heard = -1
        while heard < (heard := self.chats.heard()):  # a slow machine may still have many signals to send
            self._reaches(lambda: self._redrive() and self.chats.settled(), SETTLE)
        self._reaches(lambda: self._redrive() and self.accounts.settled(), SETTLE)
        if (paid := self._bonuses()) != 1:
            self.acks.errors.append(f"a declared schedule with max_runs=1 had {paid} effects")

    def _bonuses(self) -> int:
        return self.accounts.value("select count(*) from demo_effect where key = %s", BONUS)

    def _redrive(self) -> bool:
        """Redrive all dead runs, every other one by AMQP, and return whether there are none left.

        Broken jobs get a fixed argument. The method waits neither for an unreachable store nor for answers by AMQP.
        """
        while not self._redriven.empty():
            run, count = self._redriven.get()
            self._redriving.discard(run)
            self._count_redriven(count)
        dead = self.world.database.rows(DEAD)
        for run, handler, args in dead:
            if run in self._redriving:
                continue
            fixed = {**args, "fixed": True} if handler in FIXED else None
            self._redrives += 1
            if self._redrives % 2 or self.world.alone:
                with suppress(Unreachable):
                    self._count_redriven(len(self.client.redrive(run, args=fixed)))
            else:
                self._redriving.add(run)
                body = {"runs": [run], **({} if fixed is None else {"args": fixed})}
                done = partial(self._redriven_by_amqp, run)
                self.amqp.send(Command(f"redrive-{self._redrives}-{run}", "job.redrive", body, done))
        return not dead and self.amqp.idle

    def _redriven_by_amqp(self, run: str, answer: Mapping[str, Any]) -> None:
        self._redriven.put((run, answer["redriven"]))

    def _count_redriven(self, count: int) -> None:
        self.accounts.died += count
        self.accounts.redriven += count

    def _reaches(self, done: Callable[[], bool], seconds: float) -> bool:
        """Wait up to `seconds` for a condition while the progress is shown, and return whether it was met."""

        def shown_and_done() -> bool:
            self._show()
            return done()

        return wait_until(shown_and_done, seconds, 0.3)

    def _show(self) -> None:
        self.progress.show(self._status)

    def _status(self) -> Mapping[str, str]:
        runs = self.world.database.rows("select state, count(*) from rota.run group by 1 order by 1")
        return {
            "faults": f"{len(self.faults.hits)} of {len(self.plan.faults)}",
            "submitted": str(self.acks.total),
            "effects": str(self.accounts.effects()),
            "signals": str(len(self.chats.sent)),
            "runs": ", ".join(f"{state} {n}" for state, n in runs),
        }

    def _figures(self) -> dict[str, Any]:
        recovered = self._recoveries()
        for seconds, job, what in recovered:
            if seconds > SLOW:
                self.progress.log(f"it took {seconds:.1f} s to recover from: {what}")
                self._print_traces(job)
        hits = Counter(hit.kind for hit in self.faults.hits)
        in_flight = Counter(hit.kind for hit in self.faults.hits if hit.runs)
        return {
            **self.accounts.figures(),
            **self.batches.figures(),
            **{name: n for part in self.parts for name, n in part.figures().items()},
            "seed": self.plan.seed,
            "parts": self.accounts.value("select count(*) from demo_part"),
            "ticks": self.accounts.ticks(),
            "faults": {kind: {"n": n, "in_flight": in_flight[kind]} for kind, n in sorted(hits.items())},
            "most_limited": self._most_active["limited_effect"],
            "most_changing": self._most_active["changing_effect"],
            "versions": self.releases.version + 1,
            "guard_copies": self.world.guard_copies(),
            "stale_writes_rejected": self.world.stale_writes_rejected(),
            "recovery_p50_s": round(statistics.median(seconds for seconds, _, _ in recovered), 2)
            if recovered
            else None,
            "recovery_max_s": round(recovered[-1][0], 2) if recovered else None,
            "bad_exits": len(self.world.crew.bad_exits),
            "restarts": self.world.crew.restarts,
            **({"failovers": self.world.failovers.figures()} if self.world.failovers else {}),
            **(self.faults.silences.figures() if "silence" in self.world.kinds else {}),
        }

    def _recoveries(self) -> list[tuple[float, str, str]]:
        """Find the first effect after each fault that hit runs in flight. Returns the seconds, the job, and the fault."""
        found = []
        for hit in self.faults.hits:
            runs = [(job, tick) for job, tick in hit.runs if job not in self.acks.broken]
            if runs:
                ids, ticks = map(list, zip(*runs, strict=True))
                rows = self.world.database.rows(RECOVERED, hit.at, ids, ticks, hit.at)
                found += [(seconds, job, hit.what) for seconds, job in rows]
        return sorted(found)

    def explain(self) -> None:
        """Print everything the store has about lost jobs and duplicate effects."""
        twice = self.world.database.rows("select job::text from demo_effect group by job, tick having count(*) > 1")
        twice += self.world.database.rows(
            "select distinct job::text from demo_part group by job, part having count(*) > 1"
        )
        gaps = {job: found for job in self.acks.schedules if (found := self.accounts.gaps(job))}
        failed = [job for part in self.parts for job in part.failed_jobs()]
        for job in [*self.accounts.lost_jobs(), *(job for (job,) in twice), *gaps, *failed]:
            self._print_traces(job)
        for job, found in gaps.items():
            self.progress.console.print(f"job {job}: no trace of the ticks {found[:20]} (epoch us)", soft_wrap=True)

    def _print_traces(self, job: str) -> None:
        self.progress.console.print(f"job {job}")
        for table, key in TABLES.items():
            for (row,) in self.world.database.rows(
                f"select row_to_json(t) from {table} t where {key} = %s limit 20", job
            ):
                self.progress.console.print(f"  {table}: {json.dumps(row)}", markup=False, soft_wrap=True)


def main() -> int:
    """Run chaos and return the exit status. Stop all servers and nodes at the end, also after a signal."""
    options = _options()
    kinds = tuple(kind for kind in KINDS if kind in options.faults)
    progress = Progress(f"rota chaos, seed {options.seed}")
    servers = {"rabbitmq4": options.rabbitmq4, "alone": options.postgres_alone, "pooler": options.pooler}
    try:
        with signals.raised(), progress, open_world(progress, kinds, **servers) as world:
            plan = draw(options.seed, options.seconds, options.jobs, world.kinds)
            progress.log(f"seed {plan.seed}: {len(plan.faults)} faults in {plan.seconds:.0f} s")
            run = Run(world, plan, progress, options.signals)
            figures = run.go()
            over = figures["most_limited"] > (service.running or 0) or figures["most_changing"] > MOST
            restarted = {*kinds} <= {*SURVIVED} and figures["restarts"]
            bad = bool(restarted or figures["lost"] or figures["duplicate_effects"] or world.crew.bad_exits or over)
            problems = [line for part in (run.batches, *run.parts, run.faults.silences) for line in part.problems()]
            bad = bad or bool(problems)
            world.keep_logs = bad or options.keep_logs
            if bad:
                run.explain()
    except ServerError as error:
        print(error, file=sys.stderr)
        return 3
    except signals.Interrupted as interrupted:
        return interrupted.status
    hits = [f"{kind}: {hit['in_flight']} of {hit['n']} in flight" for kind, hit in figures["faults"].items()]
    texts = {"faults": "\n".join(hits)}
    if "failovers" in figures:
        texts["failovers"] = "\n".join(
            f"{way}: {each['n']}, recovered after {each['recovered_p50_s']} s"
            for way, each in figures["failovers"].items()
        )
    progress.summary(figures | texts, [*run.acks.errors, *problems, *map(str, world.crew.bad_exits)])
    if world.keep_logs:
        progress.console.print(f"logs: {world.kept_logs}")
    print(json.dumps(figures))
    return int(bad)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=120.0, help="duration of the faults (default 120)")
    parser.add_argument("--jobs", type=int, help=f"number of one-off jobs (default {JOBS_PER_SECOND} per second)")
    parser.add_argument(
        "--signals", type=int, help=f"number of signals (default {SIGNALS}, and fewer below 120 seconds)"
    )
    parser.add_argument("--seed", type=int, help="seed for jobs and faults (default: random)")
    parser.add_argument(
        "--faults", default="usual", help="kinds of faults, separated by commas; `usual` is the default ones"
    )
    parser.add_argument("--rabbitmq4", action="store_true", help="use RabbitMQ 4 as the single broker")
    parser.add_argument("--postgres-alone", action="store_true", help="use the broker in the store, and no RabbitMQ")
    parser.add_argument("--pooler", action="store_true", help="put a PgBouncer in front of the single Postgres")
    parser.add_argument("--keep-logs", action="store_true", help="keep the nodes' logs even if nothing failed")
    options = parser.parse_args()
    if options.seconds < SHORTEST:
        parser.error(f"--seconds {options.seconds:g} is too short for all kinds of faults: use at least {SHORTEST}")
    impossible = set(OF_RABBITMQ) if options.postgres_alone else set()
    options.faults = options.faults.replace("usual", ",".join(set(USUAL) - impossible)).split(",")
    if clash := set(options.faults) & impossible:
        parser.error(f"the faults {', '.join(sorted(clash))} need RabbitMQ: run them without --postgres-alone")
    if options.pooler and "failover" in options.faults:
        parser.error("--pooler needs a single Postgres: run failover without it")
    if unknown := set(options.faults) - set(KINDS):
        parser.error(f"unknown faults {', '.join(sorted(unknown))}: choose from {', '.join(KINDS)}")
    if "failover" in options.faults and (clash := set(options.faults) & set(OF_ONE_SERVER)):
        parser.error(f"the faults {', '.join(sorted(clash))} need a single Postgres: run them without failover")
    if options.jobs is None:
        options.jobs = round(JOBS_PER_SECOND * options.seconds)
    if options.signals is None:
        options.signals = round(SIGNALS * min(1, options.seconds / 120))
    if options.seed is None:
        options.seed = secrets.randbelow(1_000_000)
    return options


if __name__ == "__main__":
    sys.exit(main())
