"""Rules from version 0.2.0, which stored the first 60 characters of a key."""

import pytest
from rota.sched.model.limits import SetLimit, UnsetLimit, rules_text
from rota.sched.model.limits.gates import StoredLimit, stored_key


@pytest.mark.parametrize("start", ["x" * 60, "CORP\\" * 12])
def test_a_rule_for_the_start_of_a_key_still_applies(start):
    limit = StoredLimit("bank", code={"key": "n"}, own={"keys": {start: {"running": 1, "weight": 2}}})
    assert rules_text(limit) == f"by n, keys that begin with {start}: 1 running, weight 2"
    limit = SetLimit("bank", key=f"{start}b", running=5).apply(limit, None)
    rules = [limit.rule(stored_key(key)) for key in (start, f"{start}a", f"{start}b", f"y{start}")]
    assert rules == [{"running": 1, "weight": 2}, {"running": 1, "weight": 2}, {"running": 5, "weight": 2}, {}]
    assert UnsetLimit("bank", start).apply(limit, None).rule(stored_key(f"{start}a")) == {}


def test_a_rule_for_a_key_with_many_escapes_still_applies():
    limit = StoredLimit("bank", code={"key": "n"}, own={"keys": {"\x01" * 20: {"running": 1}}})
    assert [limit.rule(stored_key(each * 20)) for each in "\x01\x02"] == [{"running": 1}, {}]
