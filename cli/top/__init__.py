"""The live status in a terminal: `rota top`."""
