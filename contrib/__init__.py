"""Integrations with other packages. Each needs its package, which Rota does not install."""
