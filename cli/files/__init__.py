"""Reads the files from which `rota submit --file` and `rota import` take jobs."""
