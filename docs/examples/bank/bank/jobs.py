"""The app of all handlers. Rota finds them in the modules `jobs` and `tasks` of the installed apps."""

from rota import App

app = App("bank", qualified=True)
