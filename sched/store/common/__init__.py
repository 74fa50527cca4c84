"""The rules that all stores share. Each module names the statements that a store provides for it."""
