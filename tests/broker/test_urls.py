"""Parsing of broker URLs, and masking of passwords in URLs and text."""

from __future__ import annotations

import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota.sched.base.errors import Unreachable, UsageError
from rota.sched.base.masks import mask, mask_text
from rota.sched.base.urls import HEARTBEAT, parse_broker
from rota.sched.broker.rabbitmq.wire import parameters
from rota.sched.store import open_store

from tests.waiting import BOUND

pytestmark = pytest.mark.tier("core")


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("amqp://rota:hunter2@mq:5672/prod", "amqp://rota:***@mq:5672/prod"),
        ("postgresql://rota:hunter2@db:5432/rota", "postgresql://rota:***@db:5432/rota"),
        ("postgresql+psycopg://rota:hunter2@a,b/rota?x=1", "postgresql+psycopg://rota:***@a,b/rota?x=1"),
        ("postgresql://db/rota?user=rota&password=hunter2", "postgresql://db/rota?user=rota&password=***"),
        ("postgresql://db/rota?password=hunter2&x=1", "postgresql://db/rota?password=***&x=1"),
        ("host=db user=rota password=hunter2 dbname=rota", "host=db user=rota password=*** dbname=rota"),
        ("host=db password='hunter2 two' dbname=rota", "host=db password=*** dbname=rota"),
        ("amqp://rota:hunter2@hunter2@mq/", "amqp://rota:***@mq/"),
        ("amqp://rota:hunter2/hunter2@mq/", "amqp://rota:***@mq/"),
        ("amqp://rota:hunter2?hunter2@mq/", "amqp://rota:***@mq/"),
        ("amqp://rota:hunter2", "amqp://rota:***"),
        ("amqp://rota:hunter2/mq:1/", "amqp://rota:***"),
        ("amqp://a:1,b:2/x", "amqp://a:1,b:2/x"),
        ("amqp://rota@mq/", "amqp://rota@mq/"),
        ("amqp://mq/", "amqp://mq/"),
        ("sqlite:///var/rota.db", "sqlite:///var/rota.db"),
        ("local:", "local:"),
        ("rota:hunter2@mq", "rota:***@mq"),
        ("", ""),
    ],
)
def test_a_url_is_shown_without_its_password(url, shown):
    assert mask(url) == shown


@pytest.mark.tier("rest")
@given(st.text(min_size=8).filter(lambda text: "***" not in text), st.sampled_from(["amqp", "postgresql"]))
def test_no_password_is_shown_whatever_characters_it_has(password, scheme):
    assert mask(f"{scheme}://rota:{password}@host:1/name") == f"{scheme}://rota:***@host:1/name"


@pytest.mark.parametrize(
    ("url", "vhost"),
    [
        ("amqp://mq", "/"),
        ("amqp://mq/", "/"),
        ("amqp://mq/%2F", "/"),
        ("amqp://mq/%2f", "/"),
        ("amqp://mq/prod", "prod"),
        ("amqp://mq/a%2Fb", "a/b"),
    ],
)
def test_the_path_names_the_vhost(url, vhost):
    assert parse_broker(url).vhost == vhost


def test_missing_parts_take_the_brokers_defaults():
    address = parse_broker("amqp://")
    assert (address.host, address.port, address.user, address.password) == ("localhost", 5672, "guest", "guest")
    assert address.heartbeat == HEARTBEAT
    assert address.tls is None


def test_user_password_and_host_are_read_and_the_repr_hides_the_password():
    address = parse_broker("amqp://ro%40ta:hunter%2F2@[::1]:99/x?heartbeat=20&connection_timeout=1500")
    assert (address.user, address.password, address.host, address.port) == ("ro@ta", "hunter/2", "::1", 99)
    assert (address.heartbeat, address.connect_timeout) == (20, 1.5)
    assert "hunter" not in repr(address)


def test_tls_verifies_the_server_unless_the_url_turns_it_off():
    address = parse_broker("amqps://mq/")
    assert address.port == 5671
    options = parameters(address, "test").ssl_options
    assert options.context.check_hostname
    assert options.server_hostname == "mq"
    careless = parameters(parse_broker("amqps://mq/?verify=verify_none&server_name_indication=other"), "test")
    assert not careless.ssl_options.context.check_hostname
    assert careless.ssl_options.server_hostname == "other"


def test_certificate_options_have_the_same_names_as_in_rabbitmqs_uris():
    named = parse_broker("amqps://mq/?cacertfile=/ca&certfile=/c&keyfile=/k&password=hunter2").tls
    assert named is not None
    assert (named.ca_file, named.cert_file, named.key_file, named.key_password) == ("/ca", "/c", "/k", "hunter2")
    assert "hunter2" not in repr(named)


def test_a_missing_certificate_is_reported_with_the_masked_url():
    with pytest.raises(Unreachable, match=r"amqps://rota:\*\*\*@mq/"):
        parameters(parse_broker("amqps://rota:hunter2@mq/?cacertfile=/nowhere/ca.pem"), "test")


@pytest.mark.parametrize(
    "url",
    [
        "amqp:/127.0.0.1",
        "http://rota:hunter2@mq/",
        "mq:5672",
        "",
        "amqp://rota:hunter2@mq//a/b",
        "amqp://rota:hunter2@mq/a/b",
        "amqp://rota:hunter2@mq:99999/",
        "amqp://rota:hunter2@mq:port/",
        "amqp://rota:hunter2@[mq/",
        "amqp://rota:hunter2@mq/#x",
        "amqp://rota:hunter2@mq/?heartbeat=0",
        "amqp://rota:hunter2@mq/?heartbeat=soon",
        "amqp://rota:hunter2@mq/?nonsense=1",
        "amqp://rota:hunter2@mq/?cacertfile=/ca",
        "amqps://rota:hunter2@mq/?verify=perhaps",
        "amqps://rota:hunter2@mq/?ssl_options=hunter2",
    ],
)
def test_an_invalid_url_is_rejected_with_its_masked_value(url):
    with pytest.raises(UsageError) as rejected:
        parse_broker(url)
    assert "hunter2" not in str(rejected.value)
    assert "amqp://user:password@host:5672/vhost" in str(rejected.value)
    assert rejected.value.__cause__ is None
    assert rejected.value.__suppress_context__


@pytest.mark.parametrize("character", ["@", "%", "#", "/", "?", " ", "[", "\n", "%00", "\ud800", "\u2100"])
@pytest.mark.parametrize(("scheme", "use"), [("postgresql", open_store), ("amqp", parse_broker)])
def test_a_password_with_an_unescaped_character_is_rejected_before_a_driver_can_quote_it(scheme, use, character):
    with pytest.raises(UsageError, match="@ as %40") as rejected:
        use(f"{scheme}://rota:hunter{character}secret@host/name")
    assert "hunter" not in str(rejected.value)
    assert "secret" not in str(rejected.value)
    assert rejected.value.__suppress_context__  # nor is it in a traceback


@pytest.mark.parametrize("end", ["@[::1]x/rota", "@db/rota?nonsense=1", "@db:port/rota", "@db", "", "/rota"])
def test_a_store_url_that_postgres_cannot_read_is_rejected_without_its_password(end):
    with pytest.raises(UsageError, match="postgresql://USER") as rejected:
        open_store(f"postgresql://rota:hunter2{end}")
    assert "hunter2" not in str(rejected.value)
    assert rejected.value.__suppress_context__


@pytest.mark.parametrize(
    "text",
    ["postgresql://rota:hunter2/hunter2@db/rota is wrong", "DB_PASSWORD=hunter2", '{"sslpassword": "hunter2"}'],
)
def test_free_text_is_shown_without_passwords(text):
    assert "hunter2" not in mask_text(text)


def test_a_web_address_in_free_text_is_not_changed():
    assert mask_text("see http://host:80/x?mail=a@b") == "see http://host:80/x?mail=a@b"


@pytest.mark.tier("rest")
def test_masking_takes_linear_time():
    """A pattern with quadratic cost needs two seconds for 16,000 dashes, and many minutes for these texts."""
    program = """
from rota.sched.base.masks import mask_text
for piece in ("a-", "http://a:", "x://a:/", "a:", "--", "('", "<a", "curl ", "mysql ", "token ", "eyJ", "bearer ", "cookie: a "):
    text = piece * (200_000 // len(piece)) + "."
    assert mask_text(text + " token=abc") == text + " token=***"
for piece in ("token='", 'token=\\\\"', "token=a,", "cookie: a=b ", "token" + " " * 50, "token" + "\\\\" * 50, "<token>"):
    mask_text(piece * (300_000 // len(piece)))
"""
    subprocess.run([sys.executable, "-P", "-c", program], check=True, timeout=BOUND)
