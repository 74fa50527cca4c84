"""Deliberate bugs, and the tests that must fail with each.

A mutation replaces a piece of code that occurs exactly once in its file. Keep these pieces short, so that unrelated changes do
not affect them. If the code changes, adapt the mutation: a mutation that does not apply fails the run.
"""

from __future__ import annotations

from typing import NamedTuple

DISPATCH = "sched/scheduler/dispatch.py"
COLLECTOR = "sched/scheduler/dead_letters.py"
SCHEDULER = "sched/scheduler/service.py"
WATERMARK = "sched/store/watermark.py"
SCHEDULING = "sched/store/postgres/runs/claim.py"
SCHEDULER_STATE = "sched/scheduler/pacing.py"
WORKING = "sched/store/postgres/runs/begin_and_end.py"
HEARTBEAT = "sched/node/heartbeat.py"
DAYS = "sched/store/postgres/create_history_days.py"
DUTIES = "sched/store/postgres/upkeep/sweep.py"
MEMBERS = "sched/store/postgres/upkeep/nodes.py"
DEAD = "sched/store/postgres/runs/redrive.py"
FIRING = "sched/store/postgres/schedules/fire_schedules.py"
CROSSINGS = "tests/crossings/test_crossings.py::test_sqlite_keeps_its_promises"
TURNS = "sched/store/postgres/limits/admission.py"
LIMITS = "sched/store/postgres/limits/limits.py"
CHANGING = "sched/store/postgres/jobs/changes.py"
CHANGES = "sched/store/common/changes/locked_job.py"
EDIT = "sched/timing/edit.py"
SHARED = "sched/store/postgres/fragments.py"
PIPELINE = "workers/pipeline.py"
MESSAGE_UPKEEP = "workers/inbox/messages.py"
MESSAGES = "workers/inbox/messages.py"
EVENTS = "sched/gateway/events.py"
LANES = "sched/scheduler/lanes.py"
TRANSACTION = "workers/commits/transaction.py"
ENDED_BLOCKS = "workers/commits/ended_blocks.py"
RECEIPTS = "sched/store/common/run_receipts.py"
CHILD = "workers/execution/isolated_child.py"
ISOLATED = "workers/execution/isolated.py"
GROUP = "workers/commits/group_commit.py"
HANDOVER = "workers/attempts/pending_writes.py"
COMMITTERS = "workers/commits/committers.py"
RECORDING = "workers/commits/writes.py"
CONTEXT = "workers/execution/context.py"
SQL_CHECKPOINTS = "sched/store/sql/begin_and_end.py"
WAITERS = "sched/store/common/needs/waiters.py"
EDGES = "sched/store/postgres/jobs/needs.py"
SQL_EDGES = "sched/store/sql/needs.py"
LINES = "sched/store/common/order.py"
SQL_LINES = "sched/store/sql/order.py"
POSTGRES_LINES = "sched/store/postgres/jobs/order.py"

ORDER = "tests/store/order/test_order.py::"
ON_SQLITE = "tests/store/conformance/test_sqlite.py::"
CONFORMANCE = "tests/store/conformance/test_postgres_conformance.py::"
POSTGRES = "tests/store/conformance/test_postgres.py::"
RETENTION = "tests/store/schedulers/test_retention.py::"
AT_ONCE = "tests/store/schedulers/test_overlap_races.py::"
MACHINE = "tests/store/conformance/test_state_machine.py"
EDITS = "tests/store/schedules/test_schedule_edits.py::"
CLAIMS = "tests/store/schedulers/test_claims.py::"
PLANS = "tests/store/schema/test_query_plans.py::"
HANDLERS = "tests/store/writes/test_handler_transaction.py::"
WRITES = "tests/store/writes/test_writes.py::"
WRITE_EDGES = "tests/store/writes/test_write_failures.py::"
UNIT_WRITES = "tests/unit/workers/test_pipeline_writes.py::"
PROCESSES = "tests/integration/handlers/test_isolated.py::"
INGEST = "tests/integration/amqp/test_ingest.py::"
UNIT_PIPELINE = "tests/unit/workers/test_pipeline.py::"
UNIT_DISPATCH = "tests/unit/schedulers/test_dispatch.py::"
UNIT_BUNDLES = "tests/unit/workers/test_bundles.py::"
UNIT_EVENTS = "tests/unit/amqp/test_events.py::"
UNIT_LANES = "tests/unit/schedulers/test_claim_lanes.py::"
BLOCKS = "tests/unit/handlers/test_ended_blocks.py::"
REPEATED = "tests/unit/submits/test_repeated_submits.py::"
UNIT_HEARTBEAT = "tests/unit/nodes/test_heartbeat.py::"


class Edit(NamedTuple):
    """Replaces `old` in `file` by `new`."""

    file: str
    old: str
    new: str


class Mutation(NamedTuple):
    """A deliberate bug. With it, one of `tests` must fail.

    `rule` is the number of the broken rule in docs/explanation/protocol.md, or 0 if there is none.
    """

    name: str
    rule: int
    edits: tuple[Edit, ...]
    tests: tuple[str, ...]


FINISH_STATE = Edit(WORKING, "= x.xfence and r.state = 'running'\n  returning r.*", "= x.xfence\n  returning r.*")
RETRY_FENCE = Edit(WORKING, "'retrying' end, owner = null, fence = null,", "'retrying' end, owner = null,")
RECOVERY_FENCE = Edit(DUTIES, "owner = null, fence = null, losses", "owner = null, losses")
STALE_WRITES = WRITES + "test_the_writes_of_an_attempt_that_has_lost_its_run_are_left_out[sqlite]"
FAILING_WRITE = WRITES + "test_a_failing_statement_fails_only_its_own_run_and_undoes_all_its_writes[text-postgres]"
LOST_GROUP = WRITES + "test_a_group_is_repeated_without_effect_if_the_answer_to_its_commit_is_lost[sqlite]"
JOINING_WRITES = WRITES + "test_pending_writes_join_the_next_transaction_that_commits[False-sqlite]"
OVERTAKING = WRITES + "test_nothing_is_stored_ahead_of_pending_writes_and_no_write_follows_the_handler"
LOST_PORTION = WRITE_EDGES + "test_an_attempt_commits_nothing_after_a_portion_without_an_answer"
REDRIVEN = WRITES + "test_the_latest_checkpoint_survives_a_redrive_but_not_its_run"
AFTER_BLOCK = BLOCKS + "test_an_error_after_the_block_rolls_it_back_and_the_retry_commits_it_with_the_result"
COPIED = WRITES + "test_values_are_bound_and_copied[sqlite]"

MUTATIONS = (
    # Rule 1: the state `running` and the fence.
    Mutation(
        "finish-without-fence",
        1,
        (
            Edit(
                WORKING,
                "r.fence = x.xfence and r.state = 'running'\n  returning r.*",
                "r.state = 'running'\n  returning r.*",
            ),
        ),
        (CONFORMANCE + "test_a_finish_under_another_fence_writes_nothing",),
    ),
    Mutation(
        "return-without-fence",
        1,
        (Edit(WORKING, "r.fence = x.xfence and r.state = 'running'\n  and not", "r.state = 'running'\n  and not"),),
        (CONFORMANCE + "test_a_retry_under_another_fence_writes_nothing",),
    ),
    Mutation(
        "finish-without-state-after-retry",
        1,
        (FINISH_STATE, RETRY_FENCE),
        (CONFORMANCE + "test_a_finish_that_commits_after_the_retry_is_refused",),
    ),
    Mutation(
        "finish-without-state-after-recovery",
        1,
        (FINISH_STATE, RECOVERY_FENCE),
        (CONFORMANCE + "test_a_recovered_run_has_no_fence_until_it_begins_again",),
    ),
    Mutation(
        "recovery-keeps-the-fence",
        1,
        (RECOVERY_FENCE,),
        (CONFORMANCE + "test_a_recovered_run_has_no_fence_until_it_begins_again",),
    ),
    Mutation(
        "retry-keeps-the-fence",
        1,
        (RETRY_FENCE,),
        (CONFORMANCE + "test_a_failed_attempt_is_retried_after_its_delay",),
    ),
    Mutation(
        "handlers-transaction-is-not-fenced",
        1,
        (Edit(TRANSACTION, "self.drive)):\n            raise superseded(attempt)", "self.drive)):\n            pass"),),
        (HANDLERS + "test_a_superseded_attempt_rolls_back_and_frees_its_connection",),
    ),
    # Rule 2: a refused write does not acknowledge the message, and nothing is acknowledged before its commit.
    Mutation(
        "refused-is-acked",
        2,
        (
            Edit(
                PIPELINE,
                "        self._explain(attempt.delivered, standing)",
                "        self.messages.ack(attempt.delivered)",
            ),
        ),
        (UNIT_PIPELINE + "test_a_refused_end_defers_the_message_if_its_run_is_alive",),
    ),
    Mutation(
        "deferral-of-live-runs-is-acked",
        2,
        (Edit(PIPELINE, "self.messages.defer(delivered, max(1.0, standing.seconds))", "self.messages.ack(delivered)"),),
        (UNIT_PIPELINE + "test_a_refused_end_defers_the_message_if_its_run_is_alive",),
    ),
    Mutation(
        "ack-before-the-commit",
        2,
        (
            Edit(
                PIPELINE,
                "                refused = await self._write(batch)\n",
                "                self._acknowledge(batch, {})\n                refused = await self._write(batch)\n",
            ),
        ),
        (UNIT_PIPELINE + "test_nothing_is_acknowledged_while_the_store_is_unreachable",),
    ),
    # Rule 3: begins whose answer was lost.
    Mutation(
        "unanswered-begins-keep-their-runs",
        3,
        (Edit(WORKING, "for run in owned if run not in executing)", "for run in owned if False)"),),
        (CONFORMANCE + "test_runs_begun_without_a_response_are_handed_back",),
    ),
    Mutation(
        "doubtful-runs-are-not-ready",
        3,
        (Edit("sched/model/run.py", "store's answer\"),\n        redispatch=True,", "store's answer\"),"),),
        (CONFORMANCE + "test_runs_begun_without_a_response_are_handed_back",),
    ),
    # Rule 4: sweeps always look for runs to adopt.
    Mutation(
        "adoption-only-after-a-death",
        4,
        (Edit(DUTIES, "if not (scan or dead):", "if not dead:"),),
        (CONFORMANCE + "test_unconfirmed_runs_of_a_scheduler_that_left_are_adopted",),
    ),
    Mutation(
        "no-adoption",
        4,
        (Edit(DUTIES, "then 'adopt'", "then null"),),
        (MACHINE,),
    ),
    Mutation(
        "adoption-without-watermark",
        4,
        (Edit(DUTIES, "or r.dispatch > s.watermark) then 'adopt'", "or s.state <> 'live') then 'adopt'"),),
        (CONFORMANCE + "test_only_unconfirmed_runs_of_a_dead_scheduler_are_adopted",),
    ),
    # Rule 5: claims whose answer was lost, and the watermark.
    Mutation(
        "watermark-moved-early",
        5,
        (Edit(WATERMARK, "next(iter(self._open)) - 1 if self._open else self._highest", "self._highest"),),
        ("tests/unit/schedulers/test_watermark.py",),
    ),
    Mutation(
        "claims-do-not-reach-the-watermark",
        5,
        (Edit(DISPATCH, "        self.watermark.add(numbers)\n", ""),),
        (UNIT_DISPATCH + "test_unconfirmed_dispatches_are_above_the_watermark",),
    ),
    Mutation(
        "claim-in-doubt-keeps-the-id",
        5,
        (
            Edit(
                DISPATCH,
                "        claimed = await self.link.run(self.scheduling.claim(self.member, self.depths.closed, limit))\n",
                "        try:\n            claimed = await self.link.run(self.scheduling.claim(self.member, self.depths.closed, limit))\n"
                "        except Exception:\n            return 0, 1.0\n",
            ),
        ),
        (UNIT_DISPATCH + "test_a_claim_without_an_answer_ends_the_pipeline",),
    ),
    # Rule 6: a new dispatch number makes the run wait under the scheduler that issued the number.
    Mutation(
        "new-number-under-the-old-scheduler",
        6,
        (
            Edit(
                SCHEDULING,
                "end, scheduler = %(node)s, fence",
                "end, fence",
            ),
        ),
        (CONFORMANCE + "test_a_redispatched_run_is_adopted_from_its_latest_scheduler",),
    ),
    Mutation(
        "new-number-leaves-the-run-retrying",
        6,
        (
            Edit(
                SCHEDULING,
                "set state = case when x.limits is null then 'waiting' else 'held' end,\n    dispatch",
                "set dispatch",
            ),
        ),
        (CONFORMANCE + "test_a_dead_lettered_retry_keeps_its_time",),
    ),
    Mutation(
        "ready-is-not-cleared",
        6,
        (Edit(SCHEDULING, "retry_at = null, ready_at = null, waits_for", "retry_at = null, waits_for"),),
        (CONFORMANCE + "test_ready_runs_get_a_new_dispatch_number",),
    ),
    # Rule 8: dead letters.
    Mutation(
        "collector-ignores-the-dispatch-number",
        8,
        (Edit(DUTIES, "r.dispatch = x.dispatch and r.{IDLE}", "r.{IDLE}"),),
        (CONFORMANCE + "test_a_dead_lettered_run_is_dispatched_again_once",),
    ),
    Mutation(
        "collector-ignores-the-state",
        8,
        (Edit(DUTIES, "r.dispatch = x.dispatch and r.{IDLE}", "r.dispatch = x.dispatch"),),
        (CONFORMANCE + "test_a_dead_letter_of_a_running_run_is_ignored",),
    ),
    Mutation(
        "collector-drops-dead-letters",
        8,
        (Edit(COLLECTOR, "        if lost:", "        if False:"),),
        (INGEST + "test_a_run_is_dispatched_again_if_the_broker_dead_lettered_its_message",),
    ),
    Mutation(
        "collector-treats-rejections-as-losses",
        8,
        (Edit(COLLECTOR, '.get("reason") != "rejected":', ":"),),
        (INGEST + "test_a_run_is_dispatched_again_if_the_broker_dead_lettered_its_message",),
    ),
    # Rule 9: a returned message is not confirmed, and a deferral is confirmed before the original is acknowledged.
    Mutation(
        "returned-counts-as-confirmed",
        9,
        (Edit(DISPATCH, "if outcome is Publish.CONFIRMED:", "if outcome in {Publish.CONFIRMED, Publish.RETURNED}:"),),
        (UNIT_DISPATCH + "test_messages_without_a_confirm_are_published_again",),
    ),
    Mutation(
        "unknown-counts-as-confirmed",
        9,
        (Edit(DISPATCH, "if outcome is Publish.CONFIRMED:", "if outcome in {Publish.CONFIRMED, Publish.UNKNOWN}:"),),
        (UNIT_DISPATCH + "test_messages_without_a_confirm_are_published_again",),
    ),
    Mutation(
        "deferral-acked-before-its-confirm",
        9,
        (
            Edit(
                MESSAGES,
                "        self.deferring.add(delivered)\n",
                "        self.deferring.add(delivered)\n        self.ack(delivered)\n",
            ),
        ),
        (UNIT_PIPELINE + "test_a_retry_is_acknowledged_when_its_delayed_message_is_confirmed",),
    ),
    Mutation(
        "returned-deferral-is-acked",
        9,
        (
            Edit(MESSAGES, "if outcome is not Publish.CONFIRMED and self.owns(delivered):", "if False:"),
            Edit(MESSAGES, "if outcome is Publish.CONFIRMED:", "if True:"),
        ),
        (UNIT_PIPELINE + "test_an_unconfirmed_deferral_does_not_acknowledge_the_message",),
    ),
    Mutation(
        "delivery-outlives-its-ack",
        9,
        (
            Edit(
                MESSAGES,
                "delivery, delivered.delivery = delivered.delivery, None",
                "delivery = delivered.delivery",
            ),
        ),
        (UNIT_PIPELINE + "test_a_run_released_after_its_message_was_replaced_is_published_again_at_once",),
    ),
    # Bundles.
    Mutation(
        "bundle-acked-with-its-first-run",
        0,
        (Edit(MESSAGES, "            if delivered.bundle.open:\n", "            if False:\n"),),
        (UNIT_BUNDLES + "test_a_bundle_is_acknowledged_when_its_last_run_has_ended",),
    ),
    Mutation(
        "dead-run-rejects-its-bundle",
        0,
        (
            Edit(
                MESSAGES,
                "        if delivered.bundle is not None:\n            self.ack(delivered)",
                "        if False:\n            self.ack(delivered)",
            ),
        ),
        (UNIT_BUNDLES + "test_a_bundle_is_acknowledged_when_its_last_run_has_ended",),
    ),
    Mutation(
        "part-returns-the-whole-bundle",
        0,
        (Edit(MESSAGES, "leaving[delivered.bundle] == delivered.bundle.size", "True"),),
        (UNIT_BUNDLES + "test_a_run_that_continues_leaves_its_bundle_with_a_confirmed_message",),
    ),
    Mutation(
        "bundles-are-never-unpacked",
        0,
        (Edit(MESSAGE_UPKEEP, "delivered.bundle is not None and delivered.arrived <= before", "False"),),
        (UNIT_BUNDLES + "test_runs_that_wait_too_long_return_as_single_messages",),
    ),
    Mutation(
        "unpacks-during-an-alarm",
        0,
        (Edit(MESSAGE_UPKEEP, "self.publisher.up and not self.publisher.blocked", "True"),),
        (UNIT_BUNDLES + "test_bundled_runs_stay_while_the_broker_blocks_publishers",),
    ),
    Mutation(
        "confirm-counts-for-one-run",
        0,
        (Edit(DISPATCH, "confirm(*[run.dispatch for run in runs])", "confirm(number)"),),
        (UNIT_BUNDLES + "test_a_confirm_counts_for_all_runs_of_a_bundle",),
    ),
    Mutation(
        "cap-counts-messages",
        0,
        (Edit("sched/scheduler/queue_depths.py", "sum(waiting) + q.ready - len(waiting)", "q.ready"),),
        (UNIT_BUNDLES + "test_the_cap_of_a_queue_counts_runs",),
    ),
    Mutation(
        "collector-repairs-one-run",
        0,
        (Edit(COLLECTOR, "for work in runs]", "for work in runs[:1]]"),),
        (INGEST + "test_each_run_of_a_dead_lettered_bundle_is_dispatched_again",),
    ),
    # Rule 7: the reconciler.
    Mutation(
        "reconciler-suspects-unconfirmed-publishes",
        7,
        (Edit(DUTIES, "when s.state = 'live' and r.dispatch > s.watermark then null", "when false then null"),),
        (CONFORMANCE + "test_runs_that_a_live_scheduler_may_still_publish_are_not_missing",),
    ),
    Mutation(
        "reconciler-does-not-back-off",
        7,
        (Edit(DUTIES, "%(after)s * (1 << least(r.audits, 10))", "%(after)s"),),
        (CONFORMANCE + "test_the_wait_for_a_lost_message_doubles_each_time",),
    ),
    # Leases: a member stops trusting its lease before the other members do.
    Mutation(
        "lease-starts-at-the-answer",
        0,
        (Edit(HEARTBEAT, "self._until = sent + self._seconds", "self._until = now() + self._seconds"),),
        (UNIT_HEARTBEAT + "test_a_lease_starts_when_its_renewal_is_sent",),
    ),
    Mutation(
        "claims-without-a-lease",
        0,
        (Edit(DISPATCH, "self.publisher.blocked or not self.trust.valid", "self.publisher.blocked"),),
        (UNIT_DISPATCH + "test_a_scheduler_without_a_valid_lease_claims_and_publishes_nothing",),
    ),
    Mutation(
        "publishes-without-a-lease",
        0,
        (Edit(DISPATCH, "        if not self.trust.valid:", "        if False:"),),
        (UNIT_DISPATCH + "test_a_scheduler_without_a_valid_lease_claims_and_publishes_nothing",),
    ),
    # Rule 10: dispatch numbers, fences and heartbeats.
    Mutation(
        "heartbeat-revives-dead-members",
        10,
        (Edit(MEMBERS, "where id = %s and state = 'live' returning {tick", "where id = %s returning {tick"),),
        (CONFORMANCE + "test_a_heartbeat_does_not_revive_a_dead_member",),
    ),
    Mutation(
        "fence-is-the-dispatch-number",
        10,
        (Edit(WORKING, "fence = nextval('rota.number'), attempt", "fence = r.dispatch, attempt"),),
        (CONFORMANCE + "test_begin_gives_a_run_to_its_worker_under_a_new_fence",),
    ),
    Mutation(
        "begin-ignores-the-dispatch-number",
        10,
        (Edit(WORKING, "{SAME_RUN} and r.dispatch = x.dispatch\n", "{SAME_RUN}\n"),),
        (CONFORMANCE + "test_a_stale_dispatch_number_begins_nothing",),
    ),
    Mutation(
        "redriven-runs-are-not-ready",
        10,
        (Edit(DEAD, "    ready, ready, ready, ready +", "    ready, ready, null, ready +"),),
        (CONFORMANCE + "test_a_redriven_run_can_get_new_arguments",),
    ),
    Mutation(
        "redrive-leaves-the-dead-row",
        10,
        (
            Edit(
                DEAD,
                "  delete from rota.dead d using again a where d.job_id = a.job_id and d.scheduled_for = a.scheduled_for\n",
                "  select from again\n",
            ),
        ),
        (MACHINE, CONFORMANCE + "test_a_redriven_run_can_get_new_arguments"),
    ),
    # Rule 11: dead members.
    Mutation(
        "recovery-only-after-a-death",
        11,
        (Edit(DUTIES, "if not (scan or dead):", "if not dead:"),),
        (CONFORMANCE + "test_runs_of_a_worker_that_left_are_recovered",),
    ),
    Mutation(
        "dead-members-claim-and-begin",
        11,
        (Edit(SHARED, "where id = %(node)s and state = 'live' for", "where id = %(node)s for"),),
        (CONFORMANCE + "test_a_dead_worker_cannot_begin_runs", CONFORMANCE + "test_a_dead_scheduler_cannot_claim"),
    ),
    Mutation(
        "begin-does-not-lock-its-member",
        11,
        (Edit(SHARED, "state = 'live' for key share", "state = 'live'"),),
        (POSTGRES + "test_a_member_is_not_declared_dead_during_a_begin",),
    ),
    Mutation(
        "begin-takes-runs-of-silent-workers",
        11,
        (
            Edit(
                WORKING,
                "(r.state = 'waiting' or",
                "(r.state = 'waiting' or (r.state = 'running' and exists (select from rota.member m where m.id = r.owner"
                " and m.beat_at < clock_timestamp() - interval '15 s')) or",
            ),
        ),
        (CONFORMANCE + "test_only_sweeps_declare_workers_dead",),
    ),
    Mutation(
        "recovered-runs-are-not-ready",
        11,
        (Edit(DUTIES, "_WORKER_GONE)}, ready_at = clock_timestamp() from", "_WORKER_GONE)} from"),),
        (CONFORMANCE + "test_a_lost_worker_spends_no_attempt",),
    ),
    Mutation(
        "low-watermark-passes-open-claims",
        11,
        (Edit(DUTIES, "interval '5 min'", "interval '0 s'"),),
        ("tests/store/schema/test_query_plans.py::test_the_low_watermark_stays_below_claims_that_commit_late",),
    ),
    Mutation(
        "unanswered-begins-are-forgotten",
        3,
        (Edit(PIPELINE, "        self._doubtful |= dict.fromkeys(", "        dict.fromkeys("),),
        (UNIT_PIPELINE + "test_runs_are_doubtful_for_a_while_after_a_begin_without_an_answer",),
    ),
    # Losses, retries and history.
    Mutation(
        "a-lost-worker-spends-an-attempt",
        0,
        (Edit(DUTIES, "::int, attempt = attempt - 1,", "::int,"),),
        (CONFORMANCE + "test_a_lost_worker_spends_no_attempt",),
    ),
    Mutation(
        "losses-are-not-counted",
        0,
        (Edit(DUTIES, "losses + (not {_DRAINED})::int", "losses"),),
        (CONFORMANCE + "test_a_lost_worker_spends_no_attempt",),
    ),
    Mutation(
        "retries-begin-early",
        0,
        (Edit(WORKING, "(r.state = 'retrying' and r.retry_at <= clock_timestamp())", "r.state = 'retrying'"),),
        (CONFORMANCE + "test_a_failed_attempt_is_retried_after_its_delay",),
    ),
    Mutation(
        "cancelled-runs-run-again-after-a-loss",
        0,
        (
            Edit("sched/model/states.py", "if cancel_requested:", "if False:"),
            Edit(DUTIES, "{_RUNNING} and not r.cancel_requested", "{_RUNNING}"),
        ),
        (CONFORMANCE + "test_a_cancelled_run_does_not_run_again_after_losing_its_worker",),
    ),
    Mutation(
        "members-are-declared-dead-after-a-pause",
        0,
        (Edit(DUTIES, "> %(lease)s as paused", "< 0 as paused"),),
        (CONFORMANCE + "test_the_first_sweep_after_a_pause_declares_no_member_dead",),
    ),
    Mutation(
        "claimed-one-offs-stay-in-job",
        0,
        (
            Edit(
                SCHEDULING,
                "delete from rota.job j using due x where {SAME_JOB} and x.total - x.size < {HIGHEST_LIMIT}\n  returning j.id,",
                "select j.* from rota.job j, due x where {SAME_JOB} --",
            ),
        ),
        (CONFORMANCE + "test_a_due_job_is_claimed_once", MACHINE),
    ),
    Mutation(
        "history-takes-a-second-row",
        0,
        (
            Edit(
                WORKING,
                "gone where outcome <> 'dead'",
                "gone, generate_series(1, 2) where outcome <> 'dead'",
            ),
        ),
        (MACHINE,),
    ),
    # Overlap and limits.
    Mutation(
        "redriven-runs-do-not-wait-for-their-turn",
        0,
        (Edit(SHARED, "(select {ALONE} from rota.job j", "(select false from rota.job j"),),
        (CONFORMANCE + "test_a_redriven_run_waits_for_its_turn", MACHINE),
    ),
    Mutation(
        "two-schedulers-give-away-the-same-slot",
        0,
        (Edit(LIMITS, "where name = 'limits' for update", "where name = 'limits'"),),
        (AT_ONCE + "test_two_schedulers_start_only_one_held_run",),
    ),
    Mutation(
        "schedules-of-a-dead-scheduler-are-found-late",
        0,
        (Edit(SCHEDULER_STATE, "if new:  # another scheduler", "if False:  # another scheduler"),),
        (CLAIMS + "test_schedules_that_a_dead_scheduler_left_behind_are_found_at_once",),
    ),
    Mutation(
        "a-retry-keeps-its-slot",
        0,
        (Edit(TURNS, "and ready_at is null and {state_that(takes_slot)}", ""),),
        (CONFORMANCE + "test_a_retry_gives_up_its_slot_and_waits_for_another_one",),
    ),
    Mutation(
        "sweeps-do-not-see-runs-that-were-held",
        0,
        (Edit(TURNS, "scheduler = %(node)s, claimed_at = clock_timestamp(),", "scheduler = %(node)s,"),),
        (CONFORMANCE + "test_a_held_run_is_recovered_after_its_late_start",),
    ),
    Mutation(
        "published-runs-ignore-a-new-limit",
        0,
        (Edit(LIMITS, "r.dispatch is not null) and (exists (", "true) and false and (exists ("),),
        (CONFORMANCE + "test_a_new_limit_applies_to_runs_that_are_already_published",),
    ),
    Mutation(
        "the-end-of-a-run-does-not-wake-a-scheduler",
        0,
        (Edit(WORKING, 'limits = "".join(each or "" for _, each in rows)', 'limits = ""'),),
        (AT_ONCE + "test_the_end_of_a_run_wakes_a_scheduler_for_the_next_one",),
    ),
    Mutation(
        "max-runs-is-ignored",
        0,
        (Edit(FIRING, "runs_left = j.runs_left - x.runs", "runs_left = j.runs_left"),),
        (CONFORMANCE + "test_a_schedule_ends_after_max_runs",),
    ),
    Mutation(
        "next-claim-forgets-missed-ticks",
        0,
        (Edit(FIRING, "missed = x.missed", "missed = 0"),),
        (CONFORMANCE + "test_ticks_skipped_for_overlap_count_as_missed",),
    ),
    # Cancellation, expiry, handlers and changes.
    Mutation(
        "return-ignores-cancel-requests",
        0,
        (Edit(WORKING, "  and not r.cancel_requested\nreturning", "returning"),),
        (CONFORMANCE + "test_a_run_with_a_stop_request_cannot_continue", MACHINE),
    ),
    Mutation(
        "expired-runs-begin",
        0,
        (Edit(WORKING, " and (r.expires_at is null or r.expires_at > clock_timestamp())", ""),),
        (CONFORMANCE + "test_a_run_that_is_too_late_to_begin_expires",),
    ),
    Mutation(
        "running-runs-expire",
        0,
        (
            Edit(
                WORKING,
                "r.expires_at <= clock_timestamp() and r.{PENDING}, false)",
                "r.expires_at <= clock_timestamp(), false)",
            ),
            Edit(WORKING, "{SAME_RUN} and r.{PENDING} and r.expires_at", "{SAME_RUN} and r.expires_at"),
        ),
        (CONFORMANCE + "test_a_running_run_does_not_expire_but_its_retry_does",),
    ),
    Mutation(
        "announced-handlers-count-as-unknown",
        0,
        (Edit(WORKING, "h.name = r.handler))", "false))"),),
        (CONFORMANCE + "test_announcing_a_handler_keeps_its_runs_alive",),
    ),
    Mutation(
        "checkpoint-without-fence",
        1,
        (
            Edit(
                WORKING,
                "{SAME_RUN} and r.fence = x.xfence and r.state = 'running' and {DURABLE} returning x.*",
                "{SAME_RUN} and r.state = 'running' returning x.*",
            ),
        ),
        (CONFORMANCE + "test_a_checkpoint_outlives_its_worker",),
    ),
    Mutation(
        "errors-are-not-limited",
        0,
        (
            Edit(
                SHARED,
                "when jsonb_array_length({errors}) >= {KEPT} then (",
                "when jsonb_array_length({errors}) >= 1000000 then (",
            ),
        ),
        (CONFORMANCE + "test_a_run_keeps_its_first_and_latest_errors",),
    ),
    Mutation(
        "child-processes-outlive-their-handler",
        0,
        (
            Edit(
                ISOLATED,
                "            os.killpg(self._pid, signal.SIGKILL)\n            await self._end_session()\n",
                "            pass\n",
            ),
        ),
        (PROCESSES + "test_the_timeout_kills_a_handler_and_its_child_processes",),
    ),
    Mutation(
        "isolated-processes-do-not-report-commits",
        0,
        (Edit(CHILD, '("commit", "lingered", "superseded", "progress", ', '("progress", '),),
        (PROCESSES + "test_the_worker_knows_whether_a_dead_process_had_committed",),
    ),
    Mutation(
        "forked-processes-keep-the-connection",
        0,
        (Edit(CHILD, "    close_in_forks(connection)\n", ""),),
        (PROCESSES + "test_the_error_for_a_dead_process_says_how_it_died",),
    ),
    Mutation(
        "changes-lose-due-ticks",
        0,
        (
            Edit(
                EDIT,
                "settled, ready = _settle(old, job_id, place, now)",
                "settled, ready = Advance((), (), None, None, 0), ()",
            ),
        ),
        (EDITS + "test_each_tick_runs_once_despite_changes_at_any_time",),
    ),
    Mutation(
        "failed-begins-drop-their-batch",
        0,
        (Edit(PIPELINE, "                self._inbox.put_back(batch.values())\n", ""),),
        (UNIT_PIPELINE + "test_messages_whose_begin_failed_are_returned",),
    ),
    Mutation(
        "changes-create-past-ticks",
        0,
        (Edit(EDIT, "after = max(now, place.since,", "after = max(place.since,"),),
        (
            "tests/field/test_missed_ticks.py::test_mis_02_a_shorter_period_adds_no_missed_ticks_for_the_time_before_the_change",
        ),
    ),
    Mutation(
        "changes-make-schedules-due-at-once",
        0,
        (Edit(EDIT, "return first_tick(schedule, after, anchor)", "return after"),),
        (CONFORMANCE + "test_a_changed_schedule_has_its_first_tick_after_now",),
    ),
    Mutation(
        "runs-settled-by-a-change-are-not-published",
        0,
        (Edit(FIRING, "    if ready:\n", "    if False:\n"),),
        (CONFORMANCE + "test_a_due_tick_runs_once_by_the_old_definition",),
    ),
    Mutation(
        "stale-versions-win",
        0,
        (Edit(CHANGES, "change.version is not None and change.version != version", "False"),),
        (CONFORMANCE + "test_an_update_of_an_old_version_is_refused_with_the_changes_since",),
    ),
    Mutation(
        "repeated-requests-take-effect-twice",
        0,
        (Edit(CHANGES, 'c["id"] == change.id and', "False and"),),
        (CONFORMANCE + "test_a_trigger_adds_one_run_and_keeps_the_next_tick",),
    ),
    Mutation(
        "triggers-ignore-the-overlap-policy",
        0,
        (Edit(CHANGES, "self.place.live and isinstance", "False and isinstance"),),
        (CONFORMANCE + "test_a_trigger_respects_the_overlap_policy",),
    ),
    Mutation(
        "resumed-jobs-keep-an-old-due-time",
        0,
        (
            Edit(
                CHANGING,
                "greatest(next_run_at, clock_timestamp()) end",
                "next_run_at end",
            ),
        ),
        (CONFORMANCE + "test_a_resumed_job_is_due_now_at_the_earliest",),
    ),
    Mutation(
        "partitions-are-created-under-an-exclusive-lock",
        0,
        (
            Edit(
                DAYS,
                "(like rota.history including defaults including constraints) with ({storage})",
                "partition of rota.history for values from ('{start}') to ('{end}')",
            ),
        ),
        (RETENTION + "test_a_missing_day_is_created_while_someone_reads_history",),
    ),
    Mutation(
        "partitions-are-dropped-too-early",
        0,
        (Edit(DAYS, "{DAY} < to_char(", "{DAY} <= to_char("),),
        (RETENTION + "test_a_day_is_kept_until_its_last_run_is_old_enough",),
    ),
    Mutation(
        "sleeping-schedulers-store-no-wake-time",
        0,
        (
            Edit(
                SCHEDULING,
                "update rota.member m set wakes_at = case when %(asleep)s then timestamptz 'infinity' end",
                "update rota.member m set wakes_at = null",
            ),
        ),
        (CLAIMS + "test_a_submit_wakes_a_sleeping_scheduler",),
    ),
    Mutation(
        "late-commits-are-not-claimed",
        0,
        (
            Edit(
                "sched/scheduler/lanes.py",
                "self.lower(at, lane)",
                "pass",
            ),
        ),
        (CLAIMS + "test_a_job_that_was_locked_when_it_became_due_is_found",),
    ),
    Mutation(
        "returned-messages-wake-no-scheduler",
        0,
        (
            Edit(
                DISPATCH, "        self._confirmed.set()\n        self.wake.set()\n", "        self._confirmed.set()\n"
            ),
        ),
        (UNIT_DISPATCH + "test_a_returned_message_wakes_a_sleeping_scheduler",),
    ),
    Mutation(
        "clock-set-back-is-not-detected",
        0,
        (Edit(LANES, "back = now < self._latest", "back = False"),),
        (UNIT_LANES + "test_a_clock_that_is_set_back_resets_all_watermarks",),
    ),
    Mutation(
        "due-jobs-are-read-from-the-start",
        0,
        (Edit(SCHEDULING, "and not j.paused and j.next_run_at >= lane.low\n    order", "and not j.paused\n    order"),),
        (PLANS + "test_claims_skip_dead_rows_that_an_old_snapshot_keeps",),
    ),
    Mutation(
        "ready-runs-are-read-from-the-start",
        0,
        (Edit(SCHEDULING, "r.ready_at >= lane.low and r.ready_at <= now()", "r.ready_at <= now()"),),
        (PLANS + "test_claims_skip_dead_rows_that_an_old_snapshot_keeps",),
    ),
    Mutation(
        "late-changes-are-not-announced",
        0,
        (Edit(CHANGING, " or (not j.paused and {_LATE})", ""),),
        (CLAIMS + "test_changing_a_late_job_notifies_schedulers_of_its_due_time",),
    ),
    Mutation(
        "event-deleted-without-a-confirm",
        0,
        (Edit(EVENTS, " if sent is not Publish.UNKNOWN", ""),),
        (UNIT_EVENTS + "test_an_event_stays_in_the_store_until_the_broker_has_confirmed_it",),
    ),
    Mutation(
        "apply-undoes-pause",
        0,
        (
            Edit(
                "sched/store/common/apply.py",
                "self._add(job, memory.cancelled(row.paused_by, row.paused_reason))",
                "self._add(job, memory.cancelled(None, None))",
            ),
        ),
        (CONFORMANCE + "test_an_apply_never_undoes_a_pause",),
    ),
    Mutation(
        "held-runs-keep-old-limits",
        0,
        (Edit("sched/store/common/limits/renew_gates.py", "if reach_changed:", "if False:"),),
        (CONFORMANCE + "test_old_and_new_runs_fare_alike_in_the_rename_of_a_paused_limit",),
    ),
    Mutation(
        "long-keys-are-one-key",
        0,
        (
            Edit(
                "sched/model/limits/gates.py",
                'return f"{_plain(text[:KEY_LIMIT])}~{digest[:DIGEST]}"',
                "return text[:KEY_LIMIT]",
            ),
        ),
        (CONFORMANCE + "test_keys_that_begin_alike_are_different_keys",),
    ),
    Mutation(
        "breaker-stays-half-open",
        0,
        (Edit("sched/model/limits/circuit.py", " or self._quiet_until(min(since, self._time))", ""),),
        (CONFORMANCE + "test_a_breaker_closes_after_a_quiet_time",),
    ),
    Mutation(
        "a-replaced-job-begins-again",
        0,
        (Edit(WORKING, "or not ({IS_STOPPED} or {IS_NOTED} or ", "or not ({IS_NOTED} or "),),
        (
            "tests/store/limits/test_start_rules_table.py::test_a_replacement_that_commits_after_a_hand_back_stops_the_run",
        ),
    ),
    Mutation(
        "a-lost-run-keeps-its-message-under-a-limit",
        0,
        (Edit(LIMITS, "(r.ready_at is null or r.dispatch is not null)", "r.ready_at is null"),),
        (CONFORMANCE + "test_the_message_of_a_lost_worker_does_not_begin_a_run_past_its_limit",),
    ),
    # Faults where features meet. The state machine has to find each of them with its fixed seeds.
    Mutation(
        "crossing-apply-restarts-ended-schedule",
        0,
        (
            Edit(
                "sched/store/common/schedule_jobs.py",
                "return memory._replace(runs=memory.finally_runs)",
                "return memory._replace(runs=0)",
            ),
        ),
        (f"{CROSSINGS}[6]",),
    ),
    Mutation(
        "crossing-apply-fails-after-end",
        0,
        (
            Edit(
                "sched/model/declared_schedules.py",
                "if schedule.end or schedule.rrule else",
                "if schedule.rrule else",
            ),
        ),
        (f"{CROSSINGS}[6]",),
    ),
    Mutation(
        "crossing-old-worker-removes-limit",
        0,
        (Edit("sched/model/limits/declarations.py", "[*others, new]", "[new]"),),
        (f"{CROSSINGS}[12260]",),
    ),
    Mutation(
        "crossing-limit-reaches-other-app",
        0,
        (
            Edit(
                "sched/model/limits/declarations.py",
                "for each, some in foreign.items() if some}",
                "for each, some in foreign.items() if False}",
            ),
        ),
        (f"{CROSSINGS}[6]",),
    ),
    Mutation(
        "crossing-old-worker-kills-new-job",
        0,
        (Edit("workers/attempts/judge_attempt.py", "return _left_to_others(attempt, error)", "pass"),),
        (f"{CROSSINGS}[118]",),
    ),
    Mutation(
        "crossing-held-job-cannot-be-changed",
        0,
        (
            Edit(
                "sched/store/common/limits/held.py",
                "if len(runs) != 1 or not held.is_untouched",
                "if True or not held.is_untouched",
            ),
        ),
        (f"{CROSSINGS}[319]",),
    ),
    Mutation(
        "replaced-job-is-redriven",
        0,
        (
            Edit(
                "sched/store/common/on_conflict.py", "yield from store.note_replaced(former, job.id)\n        if", "if"
            ),
        ),
        (CONFORMANCE + "test_a_redrive_does_not_bring_a_replaced_job_back",),
    ),
    Mutation(
        "crossing-replacement-does-not-wait",
        0,
        (
            Edit(
                "sched/store/common/on_conflict.py",
                "return job._replace(policy=replace(job.policy, after=before))",
                "return job",
            ),
        ),
        (f"{CROSSINGS}[884]",),
    ),
    Mutation(
        "crossing-key-forgets-living-job",
        0,
        (
            Edit(
                "sched/store/sql/housekeeping.py",
                "there = {(job_id, None) for job_id in (yield from keeping_keys(jobs, now))}",
                "there = set()",
            ),
        ),
        (f"{CROSSINGS}[6]",),
    ),
    Mutation(
        "crossing-explain-forgets-skipped-ticks",
        0,
        (
            Edit(
                "sched/client/show.py",
                "if row := (yield from _skipped(store, replace(whole, job=timed), tick)):",
                "if row := None:",
            ),
        ),
        (f"{CROSSINGS}[118]",),
    ),
    Mutation(
        "crossing-explain-blames-only-the-limit",
        0,
        (
            Edit(
                "sched/client/explain/live.py",
                "*_in_store(run, status, due=True), *_refused(run), *_held(run, status)]",
                "*_held(run, status)]",
            ),
        ),
        (f"{CROSSINGS}[118]",),
    ),
    # Rule 12: writes commit with the completion of their run, under its fence.
    Mutation(
        "group-writes-without-fence",
        12,
        (Edit(HANDOVER, "NOTHING if end.key in refused else pending", "pending"),),
        (STALE_WRITES,),
    ),
    Mutation(
        "repeated-group-writes-again",
        12,
        (Edit(HANDOVER, "if end.key in refused else", "if end.key in refused and refused[end.key].state else"),),
        (LOST_GROUP,),
    ),
    Mutation(
        "group-drops-following-jobs",
        12,
        (Edit(HANDOVER, "for job in pending.jobs]", "for job in ()]"),),
        (STALE_WRITES,),
    ),
    Mutation(
        "completion-commits-before-writes",
        12,
        (
            Edit(
                GROUP,
                "            with store.forbid_commit(connection):\n",
                "            store.complete(connection, [end for _, end in group], patience)\n            connection.commit()\n            connection.begin()\n            with store.forbid_commit(connection):\n",
            ),
        ),
        (FAILING_WRITE,),
    ),
    Mutation(
        "group-without-answer-is-not-repeated",
        12,
        (Edit(GROUP, "(self.contended or self.away) and", "self.contended and"),),
        (LOST_GROUP,),
    ),
    Mutation(
        "locked-run-loses-its-writes",
        12,
        (Edit(COMMITTERS, "and outcome[end.key].locked:", "and False:"),),
        (WRITE_EDGES + "test_a_group_reports_no_end_of_a_run_that_a_user_has_locked",),
    ),
    Mutation(
        "success-bypasses-the-committers",
        12,
        (Edit(PIPELINE, "self.writes.put(attempt, end)", "self._end(attempt, end)"),),
        (UNIT_WRITES + "test_only_a_group_stores_the_success_of_a_run_with_writes",),
    ),
    Mutation(
        "failed-handler-commits-its-writes",
        12,
        (Edit(PIPELINE, ' is not NOTHING and end.kind == "succeeded":', " is not NOTHING:"),),
        (UNIT_WRITES + "test_a_handler_that_raises_leaves_its_writes_out",),
    ),
    Mutation(
        "failed-writes-end-in-success",
        12,
        (
            Edit(
                PIPELINE,
                "self._pass_on(attempt, judge(attempt, None, error, CHANCE.random(), elapsed), error)",
                'self._end(attempt, attempt.end("succeeded"))',
            ),
        ),
        (UNIT_WRITES + "test_an_attempt_whose_writes_fail_is_retried",),
    ),
    Mutation(
        "lone-run-succeeds-despite-failed-writes",
        12,
        (Edit(GROUP, "judge(attempt, None, outcome.error,", "judge(attempt, None, None,"),),
        (WRITES + "test_the_sandbox_commits_writes_once_and_reports_their_errors",),
    ),
    Mutation(
        "lone-run-skips-its-writes",
        12,
        (Edit(GROUP, "or not attempt.writes.pending:", "or attempt.writes.pending:"),),
        (WRITE_EDGES + "test_a_lone_run_repeats_its_commit_without_effect_if_the_answer_is_lost",),
    ),
    Mutation(
        "transaction-drops-pending-writes",
        12,
        (Edit(TRANSACTION, "self._execute([pending.writes])", "self._execute([[]])"),),
        (JOINING_WRITES,),
    ),
    Mutation(
        "rollback-drops-pending-writes",
        12,
        (Edit(TRANSACTION, "attempt.writes.pending = self._before", "_ = self._before"),),
        (JOINING_WRITES,),
    ),
    Mutation(
        "write-after-the-handler",
        12,
        (
            Edit(
                TRANSACTION,
                "if attempt.over or attempt.completed or attempt.execution.closed:",
                "if attempt.execution.closed:",
            ),
        ),
        (OVERTAKING,),
    ),
    Mutation(
        "checkpoint-overtakes-writes",
        12,
        (
            Edit(
                TRANSACTION,
                " > use_checkpoint(attempt) or attempt.writes.pending.writes:",
                " > use_checkpoint(attempt):",
            ),
        ),
        (OVERTAKING,),
    ),
    Mutation(
        "success-beside-an-open-block",
        12,
        (
            Edit(
                "workers/attempts/judge_attempt.py",
                "(attempt.writes.in_doubt or attempt.writes.block):",
                "attempt.writes.in_doubt:",
            ),
        ),
        (WRITES + "test_an_attempt_fails_if_it_leaves_its_pending_writes_in_an_open_block",),
    ),
    Mutation(
        "two-attempts-in-one-group",
        12,
        (
            Edit(COMMITTERS, "if end.key in group:", "if False:"),
            Edit(COMMITTERS, "group[end.key] = entry", "group[attempt] = entry"),
        ),
        (WRITES + "test_of_two_attempts_of_a_run_only_the_later_one_writes[1-sqlite]",),
    ),
    Mutation(
        "lone-completion-without-fence",
        12,
        (
            Edit(
                WORKING, "and fence = %s and state = 'running' returning", "and %s > 0 and state = 'running' returning"
            ),
        ),
        (WRITE_EDGES + "test_a_lone_attempt_cannot_complete_a_run_that_a_later_one_has",),
    ),
    Mutation(
        "chunk-loses-its-jobs",
        0,
        (Edit(HANDOVER, " for job in pending.jobs]", ' if end.kind != "checkpoint" for job in pending.jobs]'),),
        (BLOCKS + "test_the_calls_of_a_chunk_commit_with_it_and_a_job_from_above_the_loop_commits_once",),
    ),
    Mutation(
        "given-up-attempt-submits",
        0,
        (Edit(CONTEXT, "self._fenced(request(batch))", "request(batch)"),),
        ("tests/store/writes/test_handover.py::test_an_attempt_that_was_given_up_submits_nothing[False-postgres]",),
    ),
    Mutation(
        "block-commits-although-its-handler-raises",
        0,
        (Edit(ENDED_BLOCKS, "yield block.finish(error, ", "yield block.finish(success(attempt, None), "),),
        (AFTER_BLOCK,),
    ),
    Mutation(
        "block-commits-before-its-handler-returns",
        0,
        (
            Edit(
                TRANSACTION,
                "self._wait_for_return()\n                return None",
                'pass\n                return (yield from self._close(attempt.end("succeeded")))',
            ),
        ),
        (AFTER_BLOCK,),
    ),
    Mutation(
        "retry-repeats-a-submit",
        0,
        (Edit(RECEIPTS, "if kept[key] not in {each, _REFUSED}}", "if False}"),),
        (REPEATED + "test_each_attempt_gets_the_same_jobs_and_two_equal_submits_make_two",),
    ),
    Mutation(
        "retry-repeats-a-signal",
        0,
        (Edit(RECEIPTS, "return Signalled(job, duplicate=True)", "pass"),),
        (REPEATED + "test_a_retry_repeats_no_signal_even_if_its_receiver_has_ended",),
    ),
    Mutation(
        "receipts-outlast-a-snooze",
        0,
        (Edit(RECEIPTS, 'f"{snooze} {self.texts[each]}"', "self.texts[each]"),),
        (REPEATED + "test_a_snooze_starts_afresh_but_a_retry_after_it_does_not",),
    ),
    Mutation(
        "runs-of-a-group-share-their-session",
        12,
        (Edit(GROUP, "writes + reset", "writes"),),
        (
            "tests/store/writes/test_handover.py::test_the_runs_of_a_group_do_not_share_their_session_and_keep_its_limits",
        ),
    ),
    Mutation(
        "redrive-repeats-a-completed-run",
        0,
        (Edit("sched/store/common/redrive_rules.py", "(row.revived or row.failed_after_commit)", "row.revived"),),
        (
            "tests/store/writes/test_handover.py::test_nothing_repeats_a_run_that_a_worker_of_0_6_has_failed_after_its_commit[sqlite]",
        ),
    ),
    # Rule 13: a checkpoint's commit without an answer.
    Mutation(
        "lost-portion-is-not-noted",
        13,
        (Edit(TRANSACTION, "attempt.writes.in_doubt = True", "pass"),),
        (LOST_PORTION,),
    ),
    Mutation(
        "transaction-after-lost-portion",
        13,
        (Edit(TRANSACTION, "if attempt.writes.in_doubt:", "if False:"),),
        (LOST_PORTION,),
    ),
    Mutation(
        "checkpoint-after-lost-portion",
        13,
        (Edit(TRANSACTION, "if attempt.writes.in_doubt:", "if False:"),),
        (LOST_PORTION,),
    ),
    Mutation(
        "success-after-lost-portion",
        13,
        (
            Edit(
                "workers/attempts/judge_attempt.py",
                "(attempt.writes.in_doubt or attempt.writes.block):",
                "attempt.writes.block:",
            ),
        ),
        (LOST_PORTION,),
    ),
    # Committed checkpoints, and the values of writes.
    Mutation(
        "redrive-forgets-checkpoint",
        0,
        (Edit(WORKING, "num_nonnulls(r.lineage, r.backfill, r.checkpoint)", "num_nonnulls(r.backfill, r.checkpoint)"),),
        (REDRIVEN + "[postgres]",),
    ),
    Mutation(
        "redrive-finds-first-checkpoint",
        0,
        (Edit(WORKING, "do update set value = excluded.value,", "do update set"),),
        (REDRIVEN + "[postgres]",),
    ),
    Mutation(
        "dead-run-loses-checkpoint",
        0,
        (
            Edit(
                "sched/store/postgres/upkeep/drop_old_history.py",
                " and not exists (select from rota.dead where {_SAME_TICK})",
                "",
            ),
        ),
        (REDRIVEN + "[postgres]",),
    ),
    Mutation(
        "sql-redrive-forgets-checkpoint",
        0,
        (Edit(SQL_CHECKPOINTS, "if run.checkpoint is not None or", "if True or"),),
        (REDRIVEN + "[sqlite]",),
    ),
    Mutation(
        "sql-redrive-finds-first-checkpoint",
        0,
        (Edit(SQL_CHECKPOINTS, ".values(value=text)", ".values(value=rows[0][0])"),),
        (REDRIVEN + "[sqlite]",),
    ),
    Mutation(
        "sql-dead-run-loses-checkpoint",
        0,
        (Edit("sched/store/sql/housekeeping.py", "run.where(LIVE_OR_DEAD)", "run.where(r.ended_at.is_(None))"),),
        (REDRIVEN + "[sqlite]",),
    ),
    Mutation(
        "text-shares-its-values",
        0,
        (Edit(RECORDING, "_copy(given[name], name)", "given[name]"),),
        (WRITE_EDGES + "test_sql_text_has_a_copy_of_each_value",),
    ),
    Mutation(
        "statement-shares-its-parameters",
        0,
        (Edit(RECORDING, "copies | {name: _copy(value, name) for", "copies | {name: value for"),),
        (COPIED,),
    ),
    Mutation(
        "statement-shares-its-own-values",
        0,
        (Edit(RECORDING, "copies = {name: _copy(value, name) for", "copies = {name: value for"),),
        (COPIED,),
    ),
    Mutation(
        "values-are-copied-shallowly",
        0,
        (Edit(RECORDING, "copy.deepcopy(value)", "copy.copy(value)"),),
        (WRITE_EDGES + "test_sql_text_has_a_copy_of_each_value",),
    ),
    Mutation(
        "idle-queue-saves-turns",
        0,
        (Edit("workers/inbox/weights.py", "max(due, now)", "due"),),
        ("tests/unit/workers/test_weights.py::test_backlogs_share_the_turns_whatever_came_before",),
    ),
    Mutation(
        "backlog-loses-its-turns",
        0,
        (Edit(PIPELINE, "self.weighted.backlogs = backlogs", "self.weighted.backlogs = set()"),),
        ("tests/unit/workers/test_weights.py::test_a_queue_is_expected_while_the_broker_has_its_messages",),
    ),
    Mutation(
        "deaths-loop",
        0,
        (Edit("sched/model/request.py", "if inherited and inherited.dead:", "if False:"),),
        ("tests/unit/failures/test_on_dead.py::test_neither_the_job_for_a_death_nor_its_children_cause_another",),
    ),
    Mutation(
        "last-worker-decides-on-dead",
        0,
        (
            Edit(
                "sched/model/limits/declarations.py",
                "for each in sorted(found, key=_age) for whose",
                "for each in found[-1:] for whose",
            ),
        ),
        (CONFORMANCE + "test_on_dead_counts_while_a_live_worker_declares_it",),
    ),
    Mutation(
        "needs-ignores-open-edges",
        0,
        (Edit(WAITERS, "free -= yield from store.still_open(sorted(free))", "pass"),),
        (CONFORMANCE + "test_the_last_step_starts_once_and_only_after_all_members",),
    ),
    Mutation(
        "needs-overlooks-a-redrive",
        0,
        (Edit(WAITERS, "free -= yield from store.reopen(lenient)", "pass"),),
        (ON_SQLITE + "test_a_scheduler_notices_a_redrive_that_has_found_the_waiter_locked",),
    ),
    Mutation(
        "needs-takes-a-missing-member-for-a-success",
        0,
        (Edit(EDGES, "when '' then '{UNKNOWN}'", "when '' then 'succeeded'"),),
        (CONFORMANCE + "test_a_member_of_which_nothing_is_known_is_no_success",),
    ),
    Mutation(
        "needs-drops-history-before-the-notes",
        0,
        (
            Edit(
                "sched/store/postgres/upkeep/drop_old_history.py",
                "(await settle_all(store, link)).locked if days else ()",
                "()",
            ),
        ),
        (CONFORMANCE + "test_outcomes_and_results_outlast_the_history_and_go_with_that_of_the_job",),
    ),
    Mutation(
        "needs-sql-misses-a-cancelled-member",
        0,
        (Edit(SQL_EDGES, 'outcome != "succeeded" and not', 'outcome not in {"succeeded", "cancelled"} and not'),),
        (ON_SQLITE + "test_a_member_without_success_cancels_the_chain_even_behind_a_stuck_one[cancelled]",),
    ),
    Mutation(
        "needs-forgets-added-members",
        0,
        (Edit("sched/store/common/needs/submit.py", "add_edges([*edges, *added])", "add_edges(edges)"),),
        (ON_SQLITE + "test_a_member_adds_members_to_each_job_that_needs_it",),
    ),
    Mutation(
        "backfill-overlooks-dead-ticks",
        0,
        (
            Edit(
                "sched/store/postgres/schedules/backfill.py",
                "from rota.dead where {_WITHIN}",
                "from rota.dead where false",
            ),
        ),
        (CONFORMANCE + "test_a_backfill_leaves_dead_ticks_to_a_redrive_and_runs_ruled_out_ones_only_if_still_wanted",),
    ),
    Mutation(
        "backfill-trusts-outdated-history",
        0,
        (Edit("sched/store/common/backfill.py", ", kept_from)", ', "")'),),
        (
            "tests/store/schedules/test_backfill.py::test_a_skipped_row_that_has_outlived_the_later_success_makes_no_gap",
        ),
    ),
    Mutation(
        "live-ticks-overlap-a-backfill",
        0,
        (Edit("sched/model/planning.py", "step.fire if beside else ()", "()"),),
        (CONFORMANCE + "test_a_live_tick_waits_for_the_running_backfill_and_then_goes_first",),
    ),
    Mutation(
        "backfill-satisfies-expect",
        0,
        (Edit("sched/store/postgres/upkeep/overdue.py", " and backfill is null", ""),),
        (CONFORMANCE + "test_a_backfilled_success_does_not_satisfy_expect_even_after_a_redrive",),
    ),
    Mutation(
        "retry-after-a-cancel",
        0,
        (Edit("sched/store/postgres/jobs/changes.py", "from seen where spared union", "from seen where false union"),),
        ("tests/store/limits/test_rules_on_every_start.py::test_after_a_cancel_no_further_attempt_begins",),
    ),
    Mutation(
        "redrive-ignores-the-key",
        0,
        (Edit("sched/store/common/redrive_rules.py", "if going[its_key] != key.job_id:", "if False:"),),
        (
            "tests/store/limits/test_rules_on_every_start.py::test_of_the_jobs_of_a_key_one_is_alive_at_a_time_also_after_redrives",
        ),
    ),
    Mutation(
        "backfill-ignores-the-pause",
        0,
        (Edit("sched/store/postgres/limits/held.py", " or r.backfill is not null)", " and r.backfill is null)"),),
        (
            "tests/store/limits/test_rules_on_every_start.py::test_the_backfill_of_a_paused_schedule_waits_for_the_resume",
        ),
    ),
    Mutation(
        "unserved-queue-keeps-its-slots",
        0,
        (
            Edit(
                "sched/store/common/limits/next_starts.py",
                "idle = known.in_the_way(slots, held, limits, now)",
                "idle = []",
            ),
        ),
        (
            "tests/store/limits/test_rules_on_every_start.py::test_a_queue_without_workers_gives_its_slots_back_until_it_has_one",
        ),
    ),
    Mutation(
        "rate-counts-from-the-publish",
        0,
        (Edit("sched/store/common/limits/admission.py", "if each[2] <= 1 / MOMENT", "if False"),),
        (
            "tests/store/limits/test_rules_on_every_start.py::test_a_rate_counts_from_the_start_of_a_run_that_has_waited_for_its_worker",
        ),
    ),
    Mutation(
        "shared-limit-ignores-weights",
        0,
        (Edit("sched/model/limits/admission.py", "weights.get(each, 1) for", "1 for"),),
        (
            "tests/store/limits/test_rules_on_every_start.py::test_under_a_shared_limit_queues_get_their_turns_by_weight",
        ),
    ),
    Mutation(
        "stuck-thread-gives-up-its-slot",
        0,
        (
            Edit(
                "workers/deferred_ends.py",
                "if attempt.output.stream or self.works(attempt):",
                "if attempt.output.stream:",
            ),
        ),
        (
            "tests/unit/workers/test_pipeline.py::test_a_run_whose_handler_works_on_keeps_its_place_in_the_store_but_not_in_the_worker",
        ),
    ),
    Mutation(
        "cancel-takes-members-first",
        0,
        (Edit("sched/client/cancel.py", "awaited = new.awaited()", "awaited = set()"),),
        (CONFORMANCE + "test_a_cancel_by_filter_takes_a_job_before_its_members",),
    ),
    Mutation(
        "cancel-stops-one-level",
        0,
        (Edit("sched/store/common/needs/graph.py", "            over.add(job)", "            pass"),),
        (CONFORMANCE + "test_a_batch_stops_growing_at_every_depth_after_its_cancel",),
    ),
    Mutation(
        "replace-spares-members",
        0,
        (Edit("sched/store/common/on_conflict.py", "for part in parts:", "for part in ():"),),
        (CONFORMANCE + "test_a_replacement_ends_the_members_that_exist_only_for_the_batch",),
    ),
    Mutation(
        "crossing-retry-after-a-cancel",
        0,
        (Edit("sched/store/sql/on_conflict.py", "whys.get(run.job_id, run.cancel_reason)", "whys.get(run.job_id)"),),
        (f"{CROSSINGS}[400100]",),
    ),
    Mutation(
        "crossing-redrive-ignores-the-key",
        0,
        (Edit("sched/store/common/redrive_rules.py", "if going[its_key] != key.job_id:", "if False:"),),
        (f"{CROSSINGS}[400110]",),
    ),
    Mutation(
        "crossing-backfill-ignores-the-pause",
        0,
        (Edit("sched/store/sql/held.py", " or run.backfill)", " and not run.backfill)"),),
        (f"{CROSSINGS}[400170]",),
    ),
    Mutation(
        "crossing-replace-spares-members",
        0,
        (Edit("sched/store/common/on_conflict.py", "for part in parts:", "for part in ():"),),
        (f"{CROSSINGS}[400111]",),
    ),
    Mutation(
        "crossing-cancel-takes-members-first",
        0,
        (Edit("sched/client/cancel.py", "awaited = new.awaited()", "awaited = set()"),),
        (f"{CROSSINGS}[400101]",),
    ),
    Mutation(
        "crossing-cancel-waits-for-the-scan",
        0,
        (
            Edit(
                "sched/store/common/changes/__init__.py",
                "if done.job or done.runs:",
                "if False:",
            ),
        ),
        (f"{CROSSINGS}[400110]",),
    ),
    Mutation(
        "crossing-update-drops-in-silence",
        0,
        (Edit("sched/client/write_methods.py", "if names:", "if False:"),),
        (f"{CROSSINGS}[400104]",),
    ),
    Mutation(
        "crossing-removed-on-dead-hides-the-death",
        0,
        (Edit("sched/model/limits/declarations.py", ' if to["handler"] in handlers', ""),),
        (f"{CROSSINGS}[500020]",),
    ),
    Mutation(
        "crossing-restarted-loop-dies-in-silence",
        0,
        (Edit("sched/store/sql/redrive.py", "recovered = bool(named) and", "recovered = False and"),),
        (f"{CROSSINGS}[500021]",),
    ),
    Mutation(
        "crossing-queue-without-workers-keeps-its-slots",
        0,
        (Edit("sched/store/common/limits/next_starts.py", "known.in_the_way(slots, held, limits, now)", "[]"),),
        (f"{CROSSINGS}[500017]",),
    ),
    Mutation(
        "crossing-rate-counts-only-publishes",
        0,
        (Edit("sched/store/sql/begin_and_end.py", "if run.limits}", "if False}"),),
        (f"{CROSSINGS}[500026]",),
    ),
    Mutation(
        "crossing-dead-job-lets-the-next-one-go",
        0,
        (Edit(SQL_LINES, " if each.release_on_dead or each.job_id not in blocks}", "}"),),
        (f"{CROSSINGS}[700020]",),
    ),
    Mutation(
        "order-next-job-never-gets-its-turn",
        0,
        (Edit(SQL_LINES, "yield from note_lines(set(leaving.values()))", "pass"),),
        # In the state machine, a sweep mends the line in time.
        (ON_SQLITE + "test_the_jobs_of_a_key_run_one_at_a_time_across_queues_and_other_keys_run_beside_them",),
    ),
    Mutation(
        "message-in-the-former-broker-stays-valid",
        15,
        (Edit(DUTIES, '"moved": event == "moved"', '"moved": False'),),
        ("tests/store/schedulers/test_one_broker.py",),
    ),
    Mutation(
        "order-dead-job-loses-its-place",
        0,
        (Edit(SQL_LINES, " if each.release_on_dead or each.job_id not in blocks}", "}"),),
        (ON_SQLITE + "test_a_dead_job_blocks_its_key_until_someone_decides",),
    ),
    Mutation(
        "order-redriven-job-does-not-wait",
        0,
        (Edit(SQL_LINES, 'values(waits_for="turn", ready_at=None, expires_at=None)', "values(expires_at=None)"),),
        (ON_SQLITE + "test_a_job_that_releases_its_key_at_its_death_is_redriven_to_the_end_of_the_line",),
    ),
    Mutation(
        "order-positions-ignore-the-calls",
        0,
        (Edit(LINES, " - left[place.order_key] * GAP", " + left[place.order_key] * GAP"),),
        (ON_SQLITE + "test_the_jobs_of_a_key_run_one_at_a_time_across_queues_and_other_keys_run_beside_them",),
    ),
    Mutation(
        "order-members-line-up-last",
        0,
        (Edit(LINES, "for job in _members_first(jobs) if", "for job in reversed(_members_first(jobs)) if"),),
        (ORDER + "test_members_get_their_places_before_the_job_that_needs_them",),
    ),
    Mutation(
        "order-cancel-spares-the-dead-job",
        0,
        (Edit("sched/store/common/changes/__init__.py", "any(place.died for", "any(False for"),),
        (ON_SQLITE + "test_a_dead_job_blocks_its_key_until_someone_decides",),
    ),
    Mutation(
        "order-locked-job-loses-its-turn",
        0,
        (Edit(POSTGRES_LINES, "where (job or tick is not null) and", "where false and"),),
        (ORDER + "test_a_locked_first_job_gets_its_turn_after_the_commit_and_holds_up_no_other_key",),
    ),
)
