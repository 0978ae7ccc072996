"""The models. Each version reads a column that only its own migration creates."""

from django.db import models

from . import VERSION


class Product(models.Model):
    name = models.TextField(db_column=VERSION["name_column"])
    grams = models.IntegerField()
    note = models.TextField(null=True, db_column=f"note_{VERSION['number']}")


class Order(models.Model):
    number = models.IntegerField()  # not unique, which would hide a repeated request
