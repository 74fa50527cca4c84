"""Settings are checked when they are read, and are shown without passwords."""

import pytest
from rota.sched.base.errors import UsageError
from rota.sched.base.urls import parse_broker
from rota.sched.node.settings import Settings


def test_settings_are_read_from_the_environment_and_empty_variables_are_ignored():
    found = Settings.from_env(
        {"ROTA_STORE": "postgresql://h/d", "ROTA_LEASE": "1m", "ROTA_CONCURRENCY": "4", "ROTA_APP": "", "HOME": "/"}
    )
    assert (found.store, found.lease, found.concurrency, found.app) == ("postgresql://h/d", 60.0, 4, "")


def test_options_override_the_environment_unless_they_are_none():
    found = Settings.from_env({"ROTA_CONCURRENCY": "4", "ROTA_BATCH": "7"}, concurrency=8, batch=None)
    assert (found.concurrency, found.batch) == (8, 7)


@pytest.mark.parametrize("text", ["mail,slow", "mail slow", " mail, slow ,"])
def test_queues_are_a_list_of_names(text):
    assert Settings.from_env({"ROTA_QUEUES": text}).queues == ("mail", "slow")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("ROTA_CONCURRENCY", "many"),
        ("ROTA_CONCURRENCY", "0"),
        ("ROTA_CONCURRENCY", "1.5"),
        ("ROTA_PREFETCH", "65536"),
        ("ROTA_MAX_ARGS", "64KiB"),
        ("ROTA_MAX_ARGS", "17MiB"),
        ("ROTA_HISTORY_KEEP", "59m"),
        ("ROTA_LEASE", "soon"),
        ("ROTA_BEAT", "0"),
        ("ROTA_DRAIN_TIMEOUT", "-1"),
        ("ROTA_RECONCILE_AFTER", "0"),
        ("ROTA_ACK_TIMEOUT", "5"),
        ("ROTA_LOG_LEVEL", "loud"),
        ("ROTA_NAMESPACE", "a.b"),
        ("ROTA_NAMESPACE", "x" * 31),
        ("ROTA_NAMESPACE", "q"),
    ],
)
def test_an_invalid_value_is_rejected_with_the_name_of_its_variable(name, value):
    with pytest.raises(UsageError, match=name):
        Settings.from_env({name: value})


@pytest.mark.parametrize(("lease", "beat"), [("15", "8"), ("15", "7.5"), ("9", "5"), ("3", "3"), ("10", "30")])
def test_lse_07_fewer_than_two_heartbeats_in_a_lease_are_rejected_at_the_start(lease, beat):
    """`if not 0 < self.beat < self.lease / 2` in sched/node/settings.py rejects them."""
    with pytest.raises(UsageError, match="ROTA_BEAT"):
        Settings.from_env({"ROTA_LEASE": lease, "ROTA_BEAT": beat})
    assert Settings().beat <= Settings().lease / 3


def test_an_invalid_queue_is_rejected():
    with pytest.raises(UsageError, match=r"queue 'a\.b'"):
        Settings.from_env({"ROTA_QUEUES": "mail,a.b"})


def test_a_missing_setting_is_reported_with_an_example():
    with pytest.raises(UsageError, match=r"ROTA_BROKER.*amqp://"):
        Settings(store="mysql://h/d").need("store", "broker")
    assert Settings(store="postgresql://h/d").need("store", "broker").broker == "store"
    complete = Settings(store="postgresql://h/d")
    assert complete.need("store") is complete
    with pytest.raises(UsageError, match="set ROTA_APP or give it as an argument"):
        Settings().need("app")


def test_passwords_are_masked_in_printed_settings():
    shown = Settings(store="postgresql://rota:s3cret@h/d", broker="amqp://rota:s3cret@h/").to_json()
    assert "s3cret" not in str(shown)
    assert "rota" in shown["store"]
    assert Settings().to_json()["store"] is None


@pytest.mark.parametrize("url", ["amqp://rota@h/", "amqp://rota@a,b/", "amqp://rota@a/;amqp://rota@b/"])
def test_the_password_of_the_broker_needs_no_escaping_in_its_own_variable(url):
    password = r"s3cret @/:%41#?\1 é"
    found = Settings.from_env({"ROTA_BROKER": url, "ROTA_BROKER_PASSWORD": password})
    assert parse_broker(found.broker).password == password
    assert "s3cret" not in f"{found} {found.to_json()}"


def test_a_password_in_the_url_wins():
    assert Settings(broker="amqp://rota:own@h/", broker_password="other").broker == "amqp://rota:own@h/"
