"""The table of orders."""

from django.db import models


class Order(models.Model):  # noqa: DJ008 - nothing shows it
    """An order."""

    shipped = models.BooleanField(default=False)
