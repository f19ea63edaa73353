"""The Django project of the benchmark."""
