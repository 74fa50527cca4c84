"""The doctor's check of the counter in the SQL store, whose statements each see newer data."""

from rota.sched.store.sql.reading import _check_numbers
from rota.sched.store.transaction import transaction

from tests.store.stores import MARIADB, on


@on(MARIADB)
def test_a_claim_during_the_check_does_not_look_like_a_restored_backup(user_store):
    cluster, check, rows = user_store.cluster, _check_numbers(0, renumber=False), None
    scheduler = cluster.join()

    @transaction(reads=True)
    def read(query):
        return (yield query)

    try:
        while True:
            rows = cluster.run(read(check.send(rows)))
            cluster.submit(cluster.job())
            assert cluster.claim(scheduler)
    except StopIteration as done:
        state = done.value.state
    assert state == "ok"
