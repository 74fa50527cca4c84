"""A conformance suite for stores: pytest tests for the protocols of `rota.sched.store.protocol`.

A store conforms if all tests pass. To run them, write a test module with a fixture that returns an empty store:

    import pytest
    from rota.sched.store.conformance import *
    from rota.sched.store.conformance import Cluster

    @pytest.fixture
    def cluster(tmp_path):
        yield Cluster(MyTestbed(tmp_path))

`Testbed` describes three abilities that the tests need beyond the protocols, so that they never wait: to let time pass,
to wake the schedulers, and to make a process's last heartbeat old. For readable failures, call
`pytest.register_assert_rewrite` with this package's name in conftest.py.

`rota.sched.store.conformance.machine` is separate, because it needs hypothesis and many empty stores.
"""

from rota.sched.store.conformance.access import *
from rota.sched.store.conformance.apply import *
from rota.sched.store.conformance.backfill import *
from rota.sched.store.conformance.begin_and_end import *
from rota.sched.store.conformance.breakers import *
from rota.sched.store.conformance.changes import *
from rota.sched.store.conformance.claim import *
from rota.sched.store.conformance.costs import *
from rota.sched.store.conformance.dead import *
from rota.sched.store.conformance.declarations import *
from rota.sched.store.conformance.events import *
from rota.sched.store.conformance.held import *
from rota.sched.store.conformance.limits import *
from rota.sched.store.conformance.mailboxes import *
from rota.sched.store.conformance.many_limit_keys import *
from rota.sched.store.conformance.names import *
from rota.sched.store.conformance.nodes import *
from rota.sched.store.conformance.old_workers import *
from rota.sched.store.conformance.on_cancel import *
from rota.sched.store.conformance.on_dead import *
from rota.sched.store.conformance.order_keys import *
from rota.sched.store.conformance.overdue import *
from rota.sched.store.conformance.overlap import *
from rota.sched.store.conformance.reading import *
from rota.sched.store.conformance.replace import *
from rota.sched.store.conformance.retry_now import *
from rota.sched.store.conformance.steps import *
from rota.sched.store.conformance.submit import *
from rota.sched.store.conformance.tenant_keys import *
from rota.sched.store.conformance.testbed import *
from rota.sched.store.conformance.upsert import *
from rota.sched.store.conformance.urgent import *
