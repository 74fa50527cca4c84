"""The app. It imports none of its handlers."""

from rota import App

app = App("till", inherit_tenant=True)
