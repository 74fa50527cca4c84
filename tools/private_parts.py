"""Lists the private or undocumented parts of other libraries that Rota uses.

`tests/unit/releases/test_private_parts.py` and docs/reference/private-parts.md are based on PARTS.
"""

import inspect
import sys
from importlib import import_module
from typing import NamedTuple


class Part(NamedTuple):
    """Private names that Rota uses in one module or class of another library.

    place: `module` or `module:Class`.
    names: the names, separated by spaces. `a|b` means that one of the two must exist. `a(x,y=)` means that `a` must
        accept one positional argument and the keyword `y`. `a.x` means that the function `a` must have a parameter `x`.
    reason: why Rota needs the part.
    optional: Rota also works without the part.
    """

    place: str
    names: str
    reason: str
    optional: bool = False

    @property
    def module(self) -> str:
        return self.place.partition(":")[0]

    @property
    def library(self) -> str:
        """The name of the package that provides the module, or "Python" for the standard library."""
        top = self.module.partition(".")[0]
        return "Python" if top in sys.stdlib_module_names else top.replace("_", "-")


# fmt: off
PARTS = (
    Part("psycopg._connection_base:BaseConnection", "_num_transactions _prepared",
         "Rota ends a handler's transaction and resets its session in one message. It has to do the driver's bookkeeping itself."),
    Part("psycopg._preparing:PrepareManager", "clear(self)",
         "After such a rollback, prepared statements may be about tables that are gone."),
    Part("psycopg._cursor_base:BaseCursor", "_adapters",
         "A submit on your connection uses Rota's converters. The public way registers them one by one, for each submit."),
    Part("psycopg.connection:Connection", "wait(self,gen) lock",
         "A wait can end at a deadline, without the cancel that a frozen server would not answer."),
    Part("psycopg.connection_async:AsyncConnection", "wait(self,gen)",
         "The same, for asyncio."),
    Part("psycopg.waiting", "Wait wait(gen,fileno,interval=) wait_async(gen,fileno,interval=)",
         "An interrupt must not cancel a commit that waits for a standby."),
    Part("psycopg.generators", "send(pgconn) execute(pgconn)",
         "Rota sends several statements in one message, and needs the results before an error."),
    Part("psycopg.errors", "error_from_result(result,encoding)",
         "An error among those results becomes the driver's usual exception."),
    Part("psycopg.adapt:Transformer", "get_dumper dump_sequence set_loader_types load_sequence",
         "It converts values for `ctx.write`, and for connections of psycopg2 and asyncpg."),
    Part("sqlalchemy.engine.base:Connection", "_Connection__can_reconnect",
         "A connection whose transaction a handler has ended must not connect again. Otherwise only `close()` clears this flag."),
    Part("sqlalchemy.engine.base:Connection", "_commit_impl(self)",
         "An eager sandbox runs jobs after a commit, and a `Connection` has no event for that moment."),
    Part("sqlalchemy.exc:DBAPIError", "instance(statement,params,orig,base,connection_invalidated=)",
         "Errors of statements that Rota sends past SQLAlchemy get the classes that your code expects."),
    Part("sqlalchemy.dialects.postgresql.asyncpg:AsyncAdapt_asyncpg_connection", "_handle_exception(self,error)",
         "The same, for errors of asyncpg."),
    Part("sqlalchemy.orm.session:Session", "binds|_Session__binds",
         "Rota finds the sessions that use a handler's connection. `binds` is public since SQLAlchemy 2.1."),
    Part("sqlalchemy.orm.session:Session", "__exit__.value",
         "Only this argument tells whether the block of a session has raised. No event comes before a session closes."),
    Part("sqlalchemy.ext.asyncio.session:AsyncSession", "__aexit__.value",
         "The same, for asyncio."),
    Part("alembic.ddl.impl:DefaultImpl", "get_by_dialect(dialect)",
         "Migrations use standard SQL on a database that Alembic does not know."),
    Part("aiosqlite.core:Connection", "_conn",
         "A submit refuses a connection with `autocommit=True`, and aiosqlite does not show that setting."),
    Part("pymysql.connections:Connection", "_read_timeout _write_timeout",
         "Each statement gets the time that is left until its deadline. PyMySQL takes timeouts only when it connects."),
    Part("pymysql.connections:Connection", "_execute_command(self,command,sql) _read_ok_packet(self)",
         "Rota resets the session after a handler with COM_RESET_CONNECTION, for which there is no method."),
    Part("aiomysql.connection:Connection", "_execute_command(self,command,sql) _read_ok_packet(self)",
         "Rota resets the session after a handler, as with PyMySQL."),
    Part("pymysql.connections:Connection", "_read_bytes(self,num_bytes) _write_bytes(self,data) _sock",
         "Rota notes when a connection waits, and closes the socket of a silent one."),
    Part("aiomysql.connection:Connection", "_read_bytes(self,num_bytes) _write_bytes(self,data) _writer",
         "Rota notes when a connection waits, and closes a silent one."),
    Part("aiomysql.connection:Connection", "_request_authentication(self) _connect(self) server_capabilities client_flag",
         "Rota stops a login before it goes out in plain text to a server without TLS. `connect()` takes no subclass."),
    Part("asyncpg.connection:Connection", "_params",
         "Rota warns of a submit on a connection to another database. Asking the server would cost each submit a round trip.", optional=True),
    Part("pika.connection:Connection", "_terminate_stream(self,error)",
         "Rota drops the socket of a broker that does not answer. `close()` would wait for it."),
    Part("pika.connection:Connection", "_on_data_available(self,data_in)",
         "Rota notes when data arrives, so that its watchdog finds a silent connection."),
    Part("pika.adapters.base_connection:BaseConnection", "_transport",
         "It has the socket of a connection."),
    Part("pika.adapters.utils.io_services_utils:_AsyncTransportBase", "_sock",
         "The kernel knows whether data is arriving on that socket.", optional=True),
    Part("pika.spec", "props",
         "Rota registers a decoder that lets a message through even if pika cannot read its headers."),
    Part("aio_pika.connection", "make_url(url)",
         "`BrokerClient` makes its connection before it connects, so that it can always close it."),
    Part("django.db.backends.base.base:BaseDatabaseWrapper",
         "atomic_blocks in_atomic_block needs_rollback closed_in_transaction run_on_commit run_and_clear_commit_hooks(self) "
         "execute_wrappers wrap_database_errors ensure_connection(self) validate_no_broken_transaction(self) validate_thread_sharing(self)",
         "Submits and the end of a run join Django's transaction, whose state has no public interface."),
    Part("django.db.backends.base.operations:BaseDatabaseOperations", "execute_sql_flush(self,sql_list)",
         "The end of a `TransactionTestCase` empties Rota's tables, too. Its signal is missing with `available_apps`."),
    Part("django.db.transaction:Atomic", "_from_testcase",
         "Rota tells the transaction of a `TestCase` from one of your code."),
    Part("django.db.backends.sqlite3.base:DatabaseWrapper", "transaction_mode",
         "Rota's transactions wait for other writers at their start, whatever the project has set."),
    Part("django.db.backends.postgresql.base:DatabaseWrapper", "_configure_connection(self,connection) close_pool(self)",
         "A worker resets each connection that returns to Django's pool, and the pool sets up only new ones."),
    Part("django.utils.json", "normalize_json(value)",
         "A task's arguments get the same form as with Django's own backends."),
    Part("django_tasks.utils", "normalize_json(value)",
         "The same, for the backport."),
    Part("asgiref.sync:SyncToAsync", "threadlocal thread_sensitive_context context_to_thread_executor",
         "An async run gets a thread of its own for `sync_to_async`, and leaves no event loop behind in it."),
    Part("asgiref.sync:AsyncToSync", "executors",
         "In a sandbox, the test's thread serves the ORM's async methods, because only it sees the data of a `TestCase`."),
    Part("celery.app.trace", "build_tracer(name,task,app=) trace_task_ret(name,uuid,request,body,kind,encoding,app=) "
         "setup_worker_optimizations(app) task_has_custom(task,attr)",
         "Celery's own tracer runs a task in a sandbox, and finishes a task that committed before its process died."),
    Part("celery.app.trace:TraceInfo", "__init__(self,state,retval) state retval",
         "Rota has to discard a failed task's writes before its hooks run, and every signal of Celery comes later."),
    Part("celery.worker.request:Request", "_already_revoked _already_cancelled on_reject",
         "Rota wraps the callbacks of the pool, and has to know how Celery has handled the end of a task."),
    Part("celery.worker.consumer.consumer:Consumer", "Blueprint",
         "A transport cannot add a bootstep to the apps that use it, so Rota's is one of the default steps."),
    Part("celery.concurrency.base:BasePool", "flush",
         "At a shutdown, Celery forgets the tasks that its pool has not acknowledged, although they run. Rota turns that off in its workers."),
    Part("celery.worker.consumer.mingle:Mingle", "compatible_transports",
         "Workers greet each other only on the transports that this set names."),
    Part("kombu.transport.virtual.base:Channel", "_get _put _size _purge _inplace_augment_message _tag_to_queue",
         "Rota's transport implements the first four and uses the others."),
    Part("kombu.transport.virtual.base:Transport", "_callbacks _deliver(self,message,queue)",
         "Rota passes the messages of mailboxes to their consumers."),
    Part("celery.utils.log:LoggingProxy", "write(self,data)",
         "Celery logs each part of a `print` by itself. Rota joins them in the log of an attempt, so that its masks find a secret."),
    Part("celery._state", "_get_active_apps get_current_app default_app",
         "A sender in any thread finds its app, and so does a process of the pool."),
    Part("celery.canvas:group", "_apply_tasks(self,tasks)",
         "Rota wraps this method, to store the tasks of a group in batches. A transport cannot see where a group ends."),
    Part("sentry_sdk.scope:Scope",
         "fork(self) set_isolation_scope(scope) set_current_scope(scope) set_new_propagation_context(self) apply_to_event(self,event,hint)",
         "A run's scope has to last until the worker has logged its death, also from another process. No `with` block spans that."),
    Part("typer.core:TyperGroup", "parse_args(self,ctx,args) invoke(self,ctx)",
         "All commands turn their errors into exit codes in one place."),
    Part("uvicorn.server:Server", "capture_signals(self)",
         "The console handles signals itself, and uvicorn has no setting for that."),
    Part("sys", "_current_frames",
         "The log shows where a handler or a blocked event loop hangs."),
    Part("multiprocessing.resource_tracker", "ensure_running",
         "A worker starts this helper early, because its start would unblock the signals that a new process must not get yet."),
    Part("concurrent.futures.thread:ThreadPoolExecutor", "_max_workers",
         "Before a sync run sleeps, Rota checks that no call of its pools is about to begin.", optional=True),
    Part("asyncio.events:Handle", "_run(self)",
         "A worker finds the run that blocks its event loop, or that exits in a callback."),
    Part("asyncio.base_events:BaseEventLoop", "_ready",
         "A handler's fork that returns to the worker's event loop ends before any callback of the worker.", optional=True),
)
# fmt: on


def changed(part: Part) -> list[str]:
    """Returns the names of a part that are missing, or whose signature no longer fits. Imports the module."""
    try:
        owner = import_module(part.module)
        if name := part.place.partition(":")[2]:
            owner = getattr(owner, name)
    except ImportError, AttributeError:
        return part.names.split()
    return [each for each in part.names.split() if not any(_fits(owner, one) for one in each.split("|"))]


def has(owner: object, name: str) -> bool:
    """Whether a module or class has an attribute. An instance attribute counts if a method of the class uses it."""
    if hasattr(owner, name):
        return True
    methods = (
        each for kind in getattr(owner, "__mro__", ()) for each in vars(kind).values() if inspect.isfunction(each)
    )
    return any(name in inspect.unwrap(each).__code__.co_names for each in methods)


def _fits(owner: object, use: str) -> bool:
    name, called, words = use.removesuffix(")").partition("(")
    name, _, parameter = name.partition(".")
    if not (called or parameter):
        return has(owner, name)
    try:
        signature = inspect.signature(getattr(owner, name))
        if parameter:
            return parameter in signature.parameters
        given = words.split(",")
        keywords = {each[:-1]: None for each in given if each.endswith("=")}
        signature.bind(*given[: len(given) - len(keywords)], **keywords)
    except AttributeError, TypeError:
        return False
    except ValueError:  # a function written in C may have no signature
        return True
    return True
