from django.db import models


class Account(models.Model):
    email = models.EmailField()
    cents = models.BigIntegerField(default=0)


class Deposit(models.Model):
    account = models.ForeignKey(Account, models.CASCADE)
    cents = models.BigIntegerField()
    credited = models.BooleanField(default=False)
