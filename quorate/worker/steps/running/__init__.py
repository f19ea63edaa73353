"""The engine of a run in a worker, and its parts. They import no shell."""
