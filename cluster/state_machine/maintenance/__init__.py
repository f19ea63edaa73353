"""The maintenance mode, and refused task types: how an operator keeps a bug from being reached."""
