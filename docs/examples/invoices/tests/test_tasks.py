"""Tests as the project had them on Celery: eager, and with mocks."""

from unittest import mock

from invoices import tasks
from invoices.celery import app

app.conf.update(task_always_eager=True, result_backend="cache+memory://")


def test_an_invoice_is_sent_again_if_the_mail_server_is_down():
    with mock.patch.object(tasks, "deliver", side_effect=[ConnectionError, None]) as deliver:
        assert tasks.send.delay(1200, "acme").get() == 1200
    assert deliver.call_args_list == [mock.call("acme", "Please pay 12.00 euros.")] * 2


def test_an_unknown_customer_has_no_price():
    assert tasks.price.delay("initech").failed()
