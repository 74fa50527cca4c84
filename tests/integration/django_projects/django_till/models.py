"""The table of effects."""

from django.db import models


class Entry(models.Model):  # noqa: DJ008 - nothing shows it
    """An effect of a handler."""

    text = models.TextField()
