"""Code shared by schedulers and workers, which Rota calls *members*: settings, membership, heartbeats and metrics."""
