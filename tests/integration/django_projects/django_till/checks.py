"""Django's test runner runs these, on Postgres and on SQLite (`test_django_project.py`)."""

# ruff: noqa: PT027 - pytest does not run these
import functools
import json
from contextlib import suppress
from datetime import timedelta

from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import transaction
from django.test import TestCase, TransactionTestCase, override_settings
from django.utils import timezone
from django_tasks import default_task_backend, signals
from django_tasks.exceptions import InvalidTaskError, TaskResultDoesNotExist
from rota import JobRef, RunFailed, Submission, UsageError, testing
from rota.contrib.django import submit, submitting, task_options, task_results
from rota.contrib.django.testing import Sandbox

from django_till import jobs, tasks
from django_till.app import REGION, app
from django_till.models import Entry


def entries():
    return sorted(Entry.objects.values_list("text", flat=True))


class WithoutSandbox(TestCase):
    databases = ("default", "other")

    def test_a_job_follows_the_transaction(self):
        with suppress(ValueError), transaction.atomic():
            jobs.note.call("a").submit(key="k")
            dropped = tasks.echo.enqueue()
            raise ValueError
        assert not jobs.note.call("b").submit(key="k").duplicate
        assert submit(jobs.note.call("b"), key="k").duplicate
        self.assertRaises(TaskResultDoesNotExist, dropped.refresh)

    async def test_async_code_submits_in_the_transaction_of_the_test(self):
        await jobs.note.call("c").asubmit(key="k")
        result = await tasks.echo.aenqueue(1)
        assert await tasks.echo.aget_result(result.id) == result

    def test_a_transaction_on_another_database_is_refused(self):
        with self.assertRaisesMessage(UsageError, "transaction.on_commit"), transaction.atomic("other"):
            jobs.note.call("a").submit()
        for submit_ in (tasks.echo.enqueue, lambda: app.client.submit(jobs.note.call("a"))):
            with self.assertRaisesMessage(UsageError, 'using="other"'), transaction.atomic("other"):
                submit_()

    def test_a_transaction_on_two_databases_gets_a_warning(self):
        with (
            self.assertWarnsMessage(RuntimeWarning, 'using="other"'),
            transaction.atomic("other"),
            transaction.atomic(),
        ):
            jobs.note.call("a").submit()

    async def test_one_leaves_nothing_of_any_client_to_the_other(self):
        assert not (await app.async_client.submit(jobs.note.call("a"), key="async")).duplicate
        await app.async_client.pause("async")
        assert [job["paused"] async for job in app.async_client.jobs()] == [True]

    test_the_other_leaves_nothing_either = test_one_leaves_nothing_of_any_client_to_the_other

    def test_the_default_client_follows_the_transaction(self):
        kept = app.client.submit(jobs.note.call("a"), key="kept")
        with suppress(ValueError), transaction.atomic():
            app.client.submit_many([Submission(jobs.note.call("a"), key="dropped")])
            app.client.cancel(kept.id)
            raise ValueError
        assert not jobs.note.call("b").submit(key="dropped").duplicate
        assert jobs.note.call("a").submit(key="kept") == JobRef(kept.id, duplicate=True)

    def test_a_handler_is_a_plain_function(self):
        assert jobs.note("a") == "a"
        assert entries() == ["a"]

    def test_a_result_needs_the_whole_id_of_a_task(self):
        for text in (tasks.echo.enqueue().id[:18], "", 123, jobs.note.call("a").submit().id):
            self.assertRaises(TaskResultDoesNotExist, default_task_backend.get_result, text)

    def test_the_setting_allows_larger_arguments(self):
        text = "x" * 1_100_000
        self.assertRaisesMessage(UsageError, "ROTA_MAX_ARGS", tasks.echo.enqueue, text)
        repeated = functools.reduce(lambda half, _: [half, half], range(40), "x")
        self.assertRaisesMessage(UsageError, "bytes of JSON or more", tasks.echo.enqueue, repeated)
        with override_settings(ROTA={**settings.ROTA, "MAX_ARGS": "2MiB"}):
            result = tasks.echo.enqueue(text)
        assert tasks.echo.get_result(result.id).args == [text]

    def test_a_priority_reaches_the_job_unless_it_is_negative(self):
        self.assertRaisesMessage(InvalidTaskError, "none is below 0", tasks.echo.using, priority=-1)
        later = timezone.now() + timedelta(hours=1)
        for given, stored in ((2, 2), (100, 9)):
            result = tasks.echo.using(priority=given, run_after=later).enqueue()
            assert tasks.echo.get_result(result.id).task.priority == given
            row = submitting.read(lambda store, job=result.id: task_results.find(store, job))
            policy = json.loads(row["policy"]) if isinstance(row["policy"], str) else row["policy"]
            assert policy["priority"] == stored

    @override_settings(USE_TZ=False, TIME_ZONE="Asia/Tokyo")
    def test_times_without_a_zone_come_back(self):
        result = tasks.echo.using(run_after=timezone.now() + timedelta(hours=1)).enqueue()
        assert tasks.echo.get_result(result.id) == result


class WithCommits(TransactionTestCase):
    def test_one_leaves_no_job_to_the_other(self):
        assert not jobs.note.call("a").submit(key="committed").duplicate

    def test_a_job_follows_a_transaction_without_autocommit(self):
        transaction.set_autocommit(False)
        try:
            dropped = tasks.echo.enqueue()
            transaction.rollback()
        finally:
            transaction.set_autocommit(True)
        self.assertRaises(TaskResultDoesNotExist, dropped.refresh)

    test_the_other_leaves_none_either = test_one_leaves_no_job_to_the_other

    async def test_async_code_can_read_a_result_without_await(self):
        result = await tasks.echo.aenqueue()
        assert tasks.echo.get_result(result.id) == result

    def test_the_sandbox_follows_commits_and_rollbacks(self):
        with Sandbox() as sandbox:
            jobs.plain_transactions.call().submit()
            jobs.everything.call().submit()
            sandbox.run_due()
        assert entries() == ["before%", "committed", "followed", "inside%", "model", "on commit", "submitted"]


class WithSomeApps(TransactionTestCase):
    available_apps = ("django_till",)

    def test_one_leaves_no_job_to_the_other(self):
        assert list(app.client.jobs()) == []
        jobs.note.call("a").submit(needs=[jobs.note.call("b")])
        app.client.cancel(jobs.note.call("a").submit(key="committed").id)

    test_the_other_leaves_none_either = test_one_leaves_no_job_to_the_other


class Eager:
    def setUp(self):
        self.enterContext(Sandbox(eager=True))

    def test_a_job_runs_when_its_outermost_block_has_ended(self):
        jobs.note.call("at once").submit()
        with suppress(ValueError), transaction.atomic():
            jobs.note.call("lost").submit()
            raise ValueError
        with transaction.atomic():
            with transaction.atomic():
                tasks.record.enqueue("later")
            assert entries() == ["at once"]
        assert entries() == ["at once", "later"]

    async def test_an_async_test_sees_the_effect(self):
        await jobs.in_task.call("a").asubmit()
        assert await Entry.objects.acount() == 1


class EagerInATestCase(Eager, TestCase):
    pass


class EagerWithCommits(Eager, TransactionTestCase):
    pass


class Handlers(TestCase):
    databases = ("default", "other")

    def setUp(self):
        self.sandbox = self.enterContext(Sandbox())

    def test_a_task_has_the_attempts_of_the_backend_that_it_is_enqueued_on(self):
        tasks.broken.using(backend="patient").enqueue()
        assert [run.outcome for run in self.sandbox.advance("1h")] == ["retry", "retry", "dead"]

    def test_an_async_handler_writes_in_the_transaction_of_the_test(self):
        submit(jobs.in_task.call("a"))
        assert [run.result for run in self.sandbox.run_due()] == ["a"]
        assert entries() == ["a"]

    async def test_an_async_test_runs_handlers_in_the_thread_of_the_orm(self):
        await jobs.in_task.call("a").asubmit()
        self.assertRaisesMessage(UsageError, "sync_to_async", self.sandbox.run_due)
        await sync_to_async(self.sandbox.run_due)()
        assert await Entry.objects.acount() == 1

    def test_a_block_that_only_reads_ends_although_the_test_has_written(self):
        jobs.write("fixture")
        jobs.polls.call().submit()
        assert [run.outcome for run in self.sandbox.run_due()] == ["snooze"]

    def test_later_blocks_continue_the_first(self):
        jobs.several_blocks.call(threads=False).submit()
        self.sandbox.run_due()
        assert {text for text in entries() if "callback" not in text} == {"first", "first job", "last", "last job"}

    def test_a_failed_attempt_leaves_nothing(self):
        jobs.misuse.call("raise").submit()
        assert [run.outcome for run in self.sandbox.run_due()] == ["dead"]
        assert entries() == []

    def test_a_rollback_frees_the_key(self):
        with suppress(ValueError), transaction.atomic():
            jobs.note.call("lost").submit(key="k")
            raise ValueError
        jobs.note.call("kept").submit(key="k")
        self.sandbox.run_due()
        assert entries() == ["kept"]

    def test_a_rollback_undoes_a_cancel_an_update_and_a_replacement(self):
        job = jobs.note.call("it's :kept").submit(key="k")
        for change in (
            lambda: app.client.cancel(job.id),
            lambda: app.client.update(job.id, args=jobs.note.call("changed").args),
            lambda: jobs.note.call("newer").submit(key="k", on_conflict="replace"),
        ):
            with suppress(ZeroDivisionError), transaction.atomic():
                change()
                raise ZeroDivisionError
        self.sandbox.run_due()
        assert entries() == ["it's :kept"]

    def test_a_rollback_undoes_a_signal(self):
        job = jobs.note_signal.call().submit()
        self.sandbox.run_due()
        with suppress(ValueError), transaction.atomic():
            app.client.signal(job, "text", "lost")
            raise ValueError
        app.client.signal(job, "text", "kept")
        self.sandbox.run_due()
        assert entries() == ["kept"]

    def test_a_savepoint_undoes_its_submits_and_no_pause(self):
        with transaction.atomic():
            jobs.note.call("kept").submit()
            paused = jobs.note.call("paused").submit()
            savepoint = transaction.savepoint()
            jobs.note.call("lost").submit()
            app.client.pause(paused.id)
            transaction.savepoint_rollback(savepoint)
        self.sandbox.run_due()
        assert entries() == ["kept"]

    def test_a_write_that_escapes_is_refused(self):
        for alias, remedy in (("default", "django.atomic() in its place"), ("other", "safe to repeat")):
            jobs.escapes.call(alias).submit()
            assert remedy in str(self.sandbox.run_due()[0].error)

    def test_the_plain_sandbox_works_too(self):
        with testing.Sandbox(app) as sandbox:
            jobs.in_steps.call().submit()
            sandbox.advance("1m")
        assert entries() == ["step 0", "step 1", "step 2"]


class Tasks(TestCase):
    def setUp(self):
        self.sandbox, self.sent = self.enterContext(Sandbox()), []
        for signal in (signals.task_enqueued, signals.task_started, signals.task_finished):
            signal.connect(self.receive)
            self.addCleanup(signal.disconnect, self.receive)

    def receive(self, task_result, **_):
        self.sent.append(task_result.status)

    def ended(self, result):
        self.sandbox.advance("1h")
        result.refresh()
        return result

    def test_a_task_gets_its_arguments_and_returns_its_value(self):
        result = tasks.echo.enqueue(1, (2, "Łódź"), args=None)
        enqueued_at = result.enqueued_at
        assert self.ended(result).return_value == [[1, [2, "Łódź"]], {"args": None}]
        assert (result.enqueued_at, result.attempts, self.sent) == (enqueued_at, 1, ["READY", "RUNNING", "SUCCESSFUL"])
        assert enqueued_at < result.started_at == result.last_attempted_at < result.finished_at

    def test_a_task_gets_the_hooks_of_the_app_and_the_options_around_it(self):
        self.addCleanup(REGION.reset, REGION.set("north"))
        with task_options(tenant="acme", meta={"user": 7}):
            result = tasks.context.enqueue()
        assert self.ended(result).return_value == ["acme", {"region": "north", "user": 7}]

    def test_tasks_with_an_order_key_wait_for_each_other(self):
        with task_options(order_key="till-1"):
            first = tasks.echo.using(run_after=timezone.now() + timedelta(minutes=90)).enqueue()
            second = tasks.echo.enqueue()
        assert [self.ended(second).status, self.ended(second).status] == ["READY", "SUCCESSFUL"]
        assert self.ended(first).finished_at < second.started_at

    def test_an_async_task_sees_the_data_of_the_test(self):
        jobs.write("a")
        assert self.ended(tasks.count.enqueue()).return_value == 1

    def test_a_task_waits_for_its_time_in_its_queue(self):
        result = tasks.echo.using(run_after=timezone.now() + timedelta(minutes=90), queue_name="slow").enqueue()
        assert [self.ended(result).status, self.ended(result).status] == ["READY", "SUCCESSFUL"]
        assert tasks.echo.get_result(result.id).task == result.task

    def test_each_attempt_has_its_worker_and_its_error(self):
        result = self.ended(tasks.succeeds_at.enqueue(3))
        assert result.return_value == [result.id, 2]
        assert [error.exception_class for error in result.errors] == [tasks.OutOfStockError] * 2
        assert [worker.isdigit() for worker in result.worker_ids] == [True] * 3
        assert result.started_at < result.last_attempted_at
        assert self.sent == ["READY", "RUNNING", "RUNNING", "RUNNING", "SUCCESSFUL"]

    def test_the_last_failure_is_logged_with_its_traceback(self):
        with self.assertLogs("django_tasks", "ERROR") as logs:
            result = self.ended(tasks.succeeds_at.enqueue(4))
        assert (result.status, len(result.errors), len(logs.output)) == ("FAILED", 3, 1)
        assert logs.output[0].endswith("OutOfStockError: 3")

    def test_a_value_that_cannot_be_stored_fails_at_once(self):
        for kind, error in (("object", TypeError), ("large", ValueError), ("nan", ValueError)):
            result = self.ended(tasks.returns.enqueue(kind))
            assert (result.status, [each.exception_class for each in result.errors]) == ("FAILED", [error])

    def test_a_cancelled_task_has_failed_with_the_reason(self):
        result = tasks.echo.enqueue()
        self.sandbox.client.cancel(result.id, reason="not needed")
        (error,) = self.ended(result).errors
        assert (result.status, error.exception_class) == ("FAILED", RunFailed)
        assert "not needed" in error.traceback

    def test_a_task_commits_its_writes_with_its_completion(self):
        self.sandbox.kill_worker()
        tasks.record.enqueue("a")
        assert [run.outcome for run in self.sandbox.run_due()] == ["lost", "succeeded", "succeeded"]
        assert entries() == ["a"]
