"""The agency's customers, which are its tenants."""

from django.db import models
from django_multitenant.models import TenantModel


class Customer(TenantModel):
    name = models.CharField(max_length=100, primary_key=True)

    class TenantMeta:
        tenant_field_name = "name"
