"""A shop for tickets, on FastAPI and Rota."""
