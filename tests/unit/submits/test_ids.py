"""Job ids, partitions and run names."""

import uuid

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import PARTITIONS, RunKey, check_name, id_range, new_job_id, partition_of, short, split_run


def test_job_ids_are_unique_uuids_of_version_7():
    ids = [new_job_id() for _ in range(1000)]
    assert len(set(ids)) == 1000
    assert {(uuid.UUID(each).version, uuid.UUID(each).variant) for each in ids} == {(7, uuid.RFC_4122)}


def test_new_ids_cover_every_partition():
    assert {partition_of(new_job_id()) for _ in range(3000)} == set(range(PARTITIONS))


@given(st.uuids())
def test_the_partition_is_the_last_byte_modulo_the_number_of_partitions(job):
    assert partition_of(str(job)) == job.bytes[-1] % PARTITIONS


@given(st.uuids(), st.integers(4, 32))
def test_the_range_of_a_prefix_contains_the_id(job, length):
    found = id_range(job.hex[:length])
    assert found is not None
    assert found.low <= str(job) <= found.high
    assert uuid.UUID(found.high).int - uuid.UUID(found.low).int == 16 ** (32 - length) - 1


def test_the_short_form_of_an_id_is_its_first_sixteen_digits():
    job = new_job_id()
    assert len(short(job).replace("-", "")) == 16
    assert id_range(short(job).upper()) == id_range(short(job))


@pytest.mark.parametrize("text", ["", "abc", "xyzw", "0" * 33, "nightly-refresh"])
def test_text_that_is_not_a_prefix_has_no_range(text):
    assert id_range(text) is None


@pytest.mark.parametrize("name", ["", "a b", "a.b", "ä", "x" * 101, "a\n"])
def test_an_invalid_name_is_rejected(name):
    with pytest.raises(UsageError, match="queue"):
        check_name(name, "queue")


def test_a_run_is_identified_by_job_and_tick():
    tick = "2026-11-30T02:00:00.000000Z"
    assert split_run(str(RunKey("abcd", tick))) == ("abcd", tick)
    assert split_run("abcd@2026-11-30T03:00:00+01:00") == ("abcd", tick)
    assert split_run("abcd") == ("abcd", None)
    with pytest.raises(UsageError, match="offset"):
        split_run("abcd@2026-11-30T02:00:00")
