"""The Django project of `growth.py`."""
