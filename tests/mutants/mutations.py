"""One deliberate bug for each rule of docs/explanation/protocol.md, and the test that must fail with it.

A mutation replaces a piece of code that occurs exactly once in its file. Keep these pieces short, so that unrelated changes do
not affect them. If the code changes, adapt the mutation: a mutation that does not apply fails the run.
"""

from typing import NamedTuple

DISPATCH = "sched/scheduler/dispatch.py"
PIPELINE = "workers/pipeline.py"
SWEEP = "sched/store/postgres/upkeep/sweep_dead_nodes.py"

CONFORMANCE = "tests/store/conformance/test_postgres_conformance.py::"
UNIT_DISPATCH = "tests/unit/schedulers/test_dispatch.py::"
UNIT_PIPELINE = "tests/unit/workers/test_pipeline.py::"


class Mutation(NamedTuple):
    """Breaks the rule with the number `rule` by replacing `old` in `file` by `new`. Then `test` must fail."""

    rule: int
    name: str
    file: str
    old: str
    new: str
    test: str


MUTATIONS = (
    Mutation(
        rule=1,
        name="finish-without-fence",
        file="sched/store/postgres/runs/begin_and_end.py",
        old="r.fence = x.xfence and r.state = 'running'\n  returning r.*",
        new="r.state = 'running'\n  returning r.*",
        test=CONFORMANCE + "test_a_finish_under_another_fence_writes_nothing",
    ),
    Mutation(
        rule=2,
        name="refused-end-is-acked",
        file=PIPELINE,
        old="self._explain(attempt.delivered, standing)",
        new="self.messages.ack(attempt.delivered)",
        test=UNIT_PIPELINE + "test_a_refused_end_defers_the_message_if_its_run_is_alive",
    ),
    Mutation(
        rule=3,
        name="unanswered-begin-is-forgotten",
        file=PIPELINE,
        old="self._doubt(batch)",
        new="pass",
        test=UNIT_PIPELINE + "test_runs_are_doubtful_for_a_while_after_a_begin_without_an_answer",
    ),
    Mutation(
        rule=4,
        name="adoption-only-after-a-death",
        file=SWEEP,
        old="in moves.items():",
        new='in moves.items():\n        if event == "adopt" and not dead:\n            continue',
        test=CONFORMANCE + "test_unconfirmed_runs_of_a_scheduler_that_left_are_adopted",
    ),
    Mutation(
        rule=5,
        name="unanswered-claim-keeps-the-id",
        file=DISPATCH,
        old="claimed = await self.connection.run(self.scheduling.claim(self.node, self.depths.closed, limit))",
        new="""try:
            claimed = await self.connection.run(self.scheduling.claim(self.node, self.depths.closed, limit))
        except Exception:
            return 0, 1.0""",
        test=UNIT_DISPATCH + "test_a_claim_without_an_answer_ends_the_pipeline",
    ),
    Mutation(
        rule=6,
        name="new-number-under-the-old-scheduler",
        file="sched/store/postgres/runs/claim.py",
        old="end, scheduler = %(node)s, fence",
        new="end, fence",
        test=CONFORMANCE + "test_a_redispatched_run_is_adopted_from_its_latest_scheduler",
    ),
    Mutation(
        rule=7,
        name="wait-for-a-message-does-not-double",
        file=SWEEP,
        old="%(after)s * (1 << least(r.audits, 10))",
        new="%(after)s",
        test=CONFORMANCE + "test_the_wait_for_a_lost_message_doubles_each_time",
    ),
    Mutation(
        rule=8,
        name="dead-letters-are-dropped",
        file="sched/scheduler/dead_letters.py",
        old="if lost:",
        new="if False:",
        test="tests/integration/amqp/test_ingest.py::test_a_run_is_dispatched_again_if_the_broker_dead_lettered_its_message",
    ),
    Mutation(
        rule=9,
        name="every-publish-counts-as-confirmed",
        file=DISPATCH,
        old="if outcome is Publish.CONFIRMED:",
        new="if True:",
        test=UNIT_DISPATCH + "test_messages_without_a_confirm_are_published_again",
    ),
    Mutation(
        rule=10,
        name="heartbeat-revives-a-dead-node",
        file="sched/store/postgres/upkeep/heartbeats.py",
        old="watermark))\nwhere id = %s and state = 'live'",
        new="watermark)), state = 'live'\nwhere id = %s",
        test=CONFORMANCE + "test_a_heartbeat_does_not_revive_a_dead_node",
    ),
    Mutation(
        rule=11,
        name="recovery-only-after-a-death",
        file=SWEEP,
        old="in moves.items():",
        new='in moves.items():\n        if event == "lose" and not dead:\n            continue',
        test=CONFORMANCE + "test_runs_of_a_worker_that_left_are_recovered",
    ),
    Mutation(
        rule=12,
        name="group-writes-without-fence",
        file="workers/attempts/pending_writes.py",
        old="NOTHING if end.key in refused else pending",
        new="pending",
        test="tests/store/writes/test_writes.py::test_the_writes_of_an_attempt_that_has_lost_its_run_are_left_out[sqlite]",
    ),
    Mutation(
        rule=13,
        name="unanswered-checkpoint-is-forgotten",
        file="workers/commits/transaction.py",
        old="attempt.writes.in_doubt = True",
        new="pass",
        test="tests/store/writes/test_write_failures.py::test_an_attempt_commits_nothing_after_a_portion_without_an_answer",
    ),
    Mutation(
        rule=14,
        name="waiter-is-released-without-a-check",
        file="sched/store/common/needs/waiters.py",
        old="free -= yield from store.still_open(sorted(free))",
        new="pass",
        test=CONFORMANCE + "test_a_member_adds_members_to_each_job_that_needs_it",
    ),
    Mutation(
        rule=15,
        name="messages-stay-in-the-former-broker",
        file=SWEEP,
        old="when r.dispatch < (select since from rota.broker_in_use) then 'moved'",
        new="",
        test="tests/store/schedulers/test_one_broker.py::test_a_change_publishes_waiting_runs_at_once_and_retries_at_their_time",
    ),
)
