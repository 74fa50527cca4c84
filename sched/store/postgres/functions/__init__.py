"""One file for each SQL function, with its rights and its triggers. `rota migrate` applies them."""
