"""Stops a resume that has left its stored path, because of a deploy or of code outside the steps."""
