"""Quorate as Celery's broker and result backend. Applications import nothing from here."""
