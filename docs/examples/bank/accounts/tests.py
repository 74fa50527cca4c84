"""Tests for `python manage.py test`. pytest runs them, too."""

from contextlib import suppress

from django.core import mail
from django.db import transaction
from django.test import TestCase
from rota.contrib.django.testing import Sandbox

from accounts.jobs import credit
from accounts.models import Account


class Deposits(TestCase):
    def setUp(self):
        self.account = Account.objects.create(email="ada@example.com")

    def deposit(self, cents):
        return self.client.post(f"/accounts/{self.account.id}/deposits/", {"cents": cents})

    def test_the_view_accepts_a_deposit(self):
        """Without a sandbox, the job goes to the test database, and nothing runs it."""
        self.assertEqual(self.deposit(700).status_code, 202)

    def test_a_deposit_is_credited_once_although_the_worker_dies(self):
        sandbox = self.enterContext(Sandbox())
        self.deposit(700)
        sandbox.kill_worker()
        sandbox.run_due()
        self.account.refresh_from_db()
        self.assertEqual(self.account.cents, 700)
        self.assertEqual([each.body for each in mail.outbox], ["We have credited 700 cents."])

    def test_a_rollback_drops_the_job(self):
        sandbox = self.enterContext(Sandbox())
        with suppress(ValueError), transaction.atomic():
            credit.call(1).submit()
            raise ValueError
        self.assertEqual(sandbox.run_due(), [])
