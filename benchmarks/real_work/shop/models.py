"""The table into which each task inserts a row."""

from django.db import models


class Order(models.Model):
    item = models.TextField()
