"""One file for each change of the tables. `rota migrate` runs them in the order of their numbers."""
