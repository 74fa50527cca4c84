"""Workers, which run the handlers. Applications import `rota` instead."""
