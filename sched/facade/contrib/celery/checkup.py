"""Lists what will differ when Rota runs a Celery app, for `rota doctor APP`. It connects to nothing."""

from __future__ import annotations

import sys
import weakref
from collections import defaultdict
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, NamedTuple

from celery import Task, signals
from celery.app.defaults import DEFAULTS
from kombu.common import Broadcast
from rota.contrib.celery import beat, lifecycle
from rota.contrib.celery.adopt import adopt, load
from rota.contrib.celery.messages import name_of
from rota.contrib.celery.transport import Transport
from rota.sched.apps.app import App
from rota.sched.base.durations import count_text, duration_text
from rota.sched.base.errors import UsageError
from rota.sched.store.views import Check

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator


class Differs(NamedTuple):
    text: str
    remedy: str


IGNORED = Differs("Rota ignores it", "remove it once no worker of Celery is left")
PRIORITY = Differs("Rota has no priorities within a queue", "give urgent tasks a queue and workers of their own")
EVENTS = Differs("Rota sends none of Celery's events, so Flower shows nothing", "use `rota web` and `rota events`")
UNREADABLE = Differs(
    "the arguments are one opaque body, which the console, filters and limits cannot read",
    "use the serializer json without compression",
)
SETTINGS: dict[str, Differs | None] = {
    # Celery's own code reads these, or the adapter does.
    "accept_content enable_utc timezone imports include beat_schedule beat_cron_starting_deadline result_* cache_* "
    "cassandra_* s3_* azureblockblob_* gcs_* couchbase_* arangodb_* mongodb_* cosmosdbsql_* redis_* elasticsearch_* "
    "database_* security_* broker_pool_* task_acks_late task_always_eager task_annotations task_create_missing_queues "
    "task_create_missing_queue_exchange_type task_default_queue task_default_exchange task_default_exchange_type "
    "task_default_routing_key task_eager_propagates task_ignore_result task_store_eager_result task_publish_retry "
    "task_protocol task_publish_retry_policy task_reject_on_worker_lost task_remote_tracebacks task_repr_maxlevels task_routes "
    "task_store_errors_even_if_ignored task_track_started task_allow_error_cb_on_chord_header "
    "worker_disable_rate_limits worker_max_memory_per_child worker_max_tasks_per_child": None,
    # The functions below look at these, or at the options that they give to each task.
    "broker_transport broker_transport_options task_queues worker_pool worker_concurrency task_serializer "
    "task_default_rate_limit task_default_priority task_time_limit task_soft_time_limit task_acks_on_* "
    "task_retry_on_worker_lost": None,
    "broker_url broker_read_url broker_write_url broker_host broker_port broker_user broker_password broker_vhost "
    "broker_use_ssl broker_login_method broker_failover_strategy broker_heartbeat* broker_connection_* "
    "broker_channel_error_retry": Differs(
        "Rota does not use Celery's broker", "set ROTA_STORE for senders and workers, and ROTA_BROKER for workers"
    ),
    "task_queue_max_priority task_inherit_parent_priority": PRIORITY,
    "task_send_sent_event worker_send_task_events event_*": EVENTS,
    "task_compression": UNREADABLE,
    "beat_scheduler": Differs(
        "Rota runs only the entries of beat_schedule, and none that this scheduler keeps elsewhere",
        "move those to beat_schedule, or use `rota import celery-beat` for django-celery-beat",
    ),
    "worker_autoscaler": Differs("Rota does not autoscale", "set --concurrency to the most that you need"),
    "worker_prefetch_multiplier worker_disable_prefetch worker_enable_prefetch_count_reduction worker_eta_task_limit": Differs(
        "Rota's worker has its own prefetch, and delayed tasks wait in the store",
        "see --prefetch in `rota worker --help`",
    ),
    "worker_hijack_root_logger worker_log_* worker_task_log_* worker_redirect_stdouts*": Differs(
        "Rota's worker does not set up Celery's logging", "configure logging in your project"
    ),
    "worker_direct": Differs("a worker of Rota has no queue of its own", "give each such worker a queue with --queue"),
    "worker_soft_shutdown_timeout worker_enable_soft_shutdown_on_idle": Differs(
        "Rota's worker stops by its own rules", "see `rota worker --help`"
    ),
    "beat_enable_remote_control beat_remote_control_max_tick_age beat_max_loop_interval beat_schedule_filename "
    "beat_sync_every broker_native_delayed_delivery_queue_type control_* task_create_missing_queue_type "
    "task_default_delivery_mode task_default_queue_type worker_agent worker_cancel_long_running_tasks_on_connection_loss "
    "worker_consumer worker_deduplicate_successful_tasks worker_enable_remote_control worker_lost_wait worker_pool_* "
    "worker_proc_alive_timeout worker_state_db worker_timer worker_timer_precision worker_detect_quorum_queues": IGNORED,
}
"""For patterns of Celery's settings, what differs if one of them does not have its default."""
SENT = {
    *("before_task_publish", "after_task_publish", "task_sent", "task_prerun", "task_postrun", "task_success"),
    *("task_retry", "task_failure", "task_internal_error", "task_revoked", "import_modules", "celeryd_init"),
    *("celeryd_after_setup", "worker_init", "worker_process_init", "worker_process_shutdown", "worker_ready"),
    *("worker_shutting_down", "worker_shutdown", "task_received"),
}
"""The signals that are also sent on Rota."""
_TRANSPORT = "rota.contrib.celery:Transport"
_ALWAYS = Differs(
    "Rota's workers take no remote control except revoke, and send no events for Flower. This check sees neither the options "
    "of `celery worker`, such as --pool and --autoscale, nor those of single calls, such as priority",
    "compare your command lines with `rota worker --help`",
)


def examine(celery: Any) -> list[Check]:
    """A check fails for what Rota refuses, and warns of what it does in another way."""
    load(celery)
    parts = (_essentials, _settings, _tasks, _queues, _names, _extensions, _schedules)
    checks = [check for part in parts for check in part(celery)]
    if not any(check.state == "failed" for check in checks):
        try:
            checks.append(Check("app", "ok", f"Rota can run it as the app {adopt(celery).name}"))
        except UsageError as error:
            checks.append(Check("app", "failed", str(error)))
    return [*checks, Check("workers", "warning", *_ALWAYS)]


def class_of(setting: str) -> str | None:
    """The key of a setting in SETTINGS."""
    return next((key for key in SETTINGS if any(fnmatchcase(setting, each) for each in key.split())), None)


def django_has(name: str) -> bool | None:
    """Whether the Django project has an app. None without Django."""
    registry = getattr(sys.modules.get("django.apps"), "apps", None)
    return bool(registry.is_installed(name)) if registry and registry.ready else None


def _warn(name: str, text: str, remedy: str) -> Check:
    return Check(name, "warning", text, remedy)


def _essentials(celery: Any) -> Iterator[Check]:
    conf = celery.conf
    if conf.broker_transport not in {_TRANSPORT, _TRANSPORT.replace(":", "."), Transport}:
        yield _warn("broker_transport", "tasks still go to Celery's broker", f'to move, set it to "{_TRANSPORT}"')
    if others := sorted((conf.broker_transport_options or {}).keys() - {"apply_schedules"}):
        yield _warn("broker_transport_options", f"Rota ignores {', '.join(others)}", IGNORED.remedy)
    if "rpc" in str(conf.result_backend).partition(":")[0]:
        remedy = "use another one, such as db+postgresql:// or django-db, or none"
        yield Check("result_backend", "failed", "rpc:// needs Celery's broker", remedy)
    if not {"json", "application/json"} & set(conf.accept_content):
        text = "Rota's worker runs jobs in JSON, too, so it enforces no signatures"
        yield _warn("accept_content", text, "restrict who may write to the store")
    if not str(conf.worker_concurrency or 0).isdecimal():
        yield _warn(
            "worker_concurrency",
            f"it is {conf.worker_concurrency!r}, and Rota takes the number of cores",
            "set a number",
        )
    pool = conf.worker_pool if isinstance(conf.worker_pool, str) else conf.worker_pool.__module__
    if "gevent" in pool or "eventlet" in pool:
        text = f"Rota uses threads instead of {pool}, and patches no modules"
        yield _warn("worker_pool", text, "choose a concurrency that suits threads")
    elif lifecycle.uses_processes(celery) and "prefork" not in pool and pool != "processes":
        yield _warn("worker_pool", f"Rota uses its own processes instead of {pool}", "choose prefork or threads")
    if django_has("rota.contrib.django") is False:
        text = "tasks are stored at once, and run even if the transaction that has sent them rolls back"
        yield _warn("django", text, "add rota.contrib.django to INSTALLED_APPS")
    if django_has("django_celery_beat"):
        text = "Rota does not read the tables of django-celery-beat, so changes in its admin have no effect"
        yield _warn("django_celery_beat", text, "copy its schedules with `rota import celery-beat`")


def _settings(celery: Any) -> Iterator[Check]:
    """Shows no values, because some are secret."""
    for name, default in sorted(DEFAULTS.items()):
        if (differs := SETTINGS.get(class_of(name) or "", IGNORED)) and celery.conf.get(name, default) != default:
            yield _warn(name, *differs)


def _tasks(celery: Any) -> Iterator[Check]:
    found: defaultdict[tuple[str, Differs], list[str]] = defaultdict(list)
    for name, task in sorted(celery.tasks.items()):
        if not name.startswith("celery."):
            for each in _options(celery, task):
                found[each].append(name)
    for (option, differs), names in found.items():
        more = f", and {len(names) - 10} more" if len(names) > 10 else ""
        yield Check(option, "warning", f"{differs.text}: {', '.join(names[:10])}{more}", differs.remedy, names)


def _options(celery: Any, task: Any) -> Iterator[tuple[str, Differs]]:
    if task.priority is not None:
        yield "priority", PRIORITY
    if task.rate_limit and not celery.conf.worker_disable_rate_limits:
        yield "rate_limit", Differs("it holds for all workers together, not for each", "multiply it by their number")
    plain = {"serializer": "json", "compression": None}
    yield from ((option, UNREADABLE) for option, value in plain.items() if getattr(task, option, None) != value)
    if (task.time_limit or task.soft_time_limit) and not lifecycle.uses_processes(celery):
        yield "time_limit", Differs("Rota cannot interrupt a task in a thread", "use the pool prefork")
    for option in ("acks_on_failure_or_timeout", "acks_on_failure", "acks_on_timeout"):
        if task.acks_late and getattr(task, option, None) is False:
            yield (
                option,
                Differs("a failed task is dead, and is not delivered again", "use autoretry_for, or redrive it"),
            )
    if getattr(task, "retry_on_worker_lost", False):
        remedy = "set acks_late and reject_on_worker_lost"
        yield "retry_on_worker_lost", Differs("Rota does not retry a task whose process has died", remedy)
    for option in ("Request", "Strategy"):
        if getattr(task, option) != getattr(Task, option):
            yield (
                option,
                Differs("Rota does not use this class", "move its code to the task's hooks, such as on_failure"),
            )


def _queues(celery: Any) -> Iterator[Check]:
    for name, queue in sorted(celery.amqp.queues.items()):
        where, arguments = f"queue {getattr(queue, 'alias', None) or name}", dict(queue.queue_arguments or {})
        if isinstance(queue, Broadcast) or getattr(queue.exchange, "type", None) == "fanout":
            text = "it is a broadcast, but Rota runs each job on one worker, and refuses tasks for it"
            yield Check(where, "failed", text, "route its tasks to an ordinary queue")
        if arguments.pop("x-max-priority", None) or queue.max_priority:
            yield _warn(where, *PRIORITY)
        limits = [each for each in ("expires", "message_ttl", "max_length", "max_length_bytes") if getattr(queue, each)]
        if ignored := sorted({*arguments, *limits} - {"x-queue-type"}):
            yield _warn(where, f"Rota ignores {', '.join(ignored)}", "use the option expires for tasks that get stale")
    routes = celery.conf.task_routes
    for table in routes if isinstance(routes, list | tuple) else [routes]:
        if isinstance(table, dict) and any(isinstance(each, dict) and "priority" in each for each in table.values()):
            yield _warn("task_routes", *PRIORITY)


def _names(celery: Any) -> Iterator[Check]:
    tasks = sorted(celery.tasks, key=lambda name: (name.startswith("celery."), name))
    queues = sorted(name for name, queue in celery.amqp.queues.items() if not isinstance(queue, Broadcast))
    for kind, names in (("task", tasks), ("queue", queues)):
        seen: dict[str, str] = {}
        for name in names:
            if (other := seen.setdefault(own := name_of(name), name)) != name:
                yield Check("names", "failed", f"the {kind}s {other} and {name} would both be {own}", "rename one")
            elif own != name.replace(".", "-"):
                yield _warn("names", f"the {kind} {name!r} is {own} in Rota", "use that name in Rota's commands")
        if dotted := next((name for name in names if "." in name), None):
            yield Check("names", "ok", f"dots become hyphens: the {kind} {dotted} is {name_of(dotted)} in Rota")


def _extensions(celery: Any) -> Iterator[Check]:
    remedy = "move the code to a signal that Rota sends, such as worker_init, worker_ready or task_prerun"
    if steps := _foreign(step for group in celery.steps.values() for step in group):
        yield _warn("bootsteps", f"Rota does not start {steps}", remedy)
    if any(celery.user_options.values()):
        yield _warn("user_options", "`rota worker` does not take your options", "use environment variables")
    sent = SENT if lifecycle.uses_processes(celery) else SENT - {"worker_process_init", "worker_process_shutdown"}
    for name, signal in vars(signals).items():
        if isinstance(signal, signals.Signal) and name not in sent and (receivers := _receivers(signal)):
            yield _warn(f"signal {name}", f"Rota never sends it to {receivers}", remedy)


def _receivers(signal: Any) -> str:
    return _foreign(each() if isinstance(each, weakref.ref) else each for _, each in signal.receivers)


def _foreign(things: Iterable[Any]) -> str:
    """Names the functions and classes that are not Celery's own."""
    names = {
        f"{each.__module__}.{each.__qualname__}" if hasattr(each, "__qualname__") else str(each)
        for each in things
        if each is not None
    }
    return ", ".join(sorted(name for name in names if not name.startswith("celery.")))


def _schedules(celery: Any) -> Iterator[Check]:
    app, entries = App("celery"), beat.entries(celery)
    for name, entry in entries.items():
        try:
            own = beat.declare_entry(app, celery, name, entry)
        except UsageError as error:
            yield Check("schedule", "failed", str(error))
            continue
        when: Any = app.schedules[own].when
        task, where = celery.tasks.get(entry["task"]), f"schedule {name}"
        times = (
            f"every {duration_text(when.every)}, from its first start" if when.every else f"{when.cron} in {when.tz}"
        )
        yield Check(where, "ok", times if name == beat.CLEANUP else f"{times}, as {own}")
        if task is None:
            yield _warn(where, f"this app has no task {entry['task']}", "let a worker of Rota run that task")
        elif (
            not type(task).apply_async.__module__.startswith("celery.")
            and type(task).apply_async is not Task.apply_async
        ):
            yield _warn(where, "a tick does not call the task's own apply_async", "schedule a task that sends it")
        if (entry.get("options") or {}).get("priority") is not None:
            yield _warn(where, *PRIORITY)
    if count := len(entries.keys() - {beat.CLEANUP}):
        text = f"Rota's first worker starts {count_text(count, 'schedule')}, and beat would send the same tasks again"
        yield _warn("beat", text, "stop beat before you start that worker")
        for name in ("before_task_publish", "after_task_publish", "task_sent"):
            if receivers := _receivers(getattr(signals, name)):
                text = f"the ticks of schedules do not send it to {receivers}"
                yield _warn(f"signal {name}", text, "put the headers that they need into the entries' options")
    if entries and not (celery.conf.timezone or celery.conf.enable_utc):
        yield _warn("timezone", "schedules get the zone of the worker that has started last", "set timezone")
