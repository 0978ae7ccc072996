"""The pages. Each response to a visitor names the version."""

import itertools
import os

from django.http import HttpResponse
from django.shortcuts import get_object_or_404, render
from django.urls import path, reverse
from django.views.static import serve

from . import VERSION, outside
from .models import Order, Product

_CRASHING_REQUEST = 20
_FATAL_EXIT_CODE = 3  # Gunicorn then exits, instead of replacing the worker


def count_requests(get_response):
    counter = itertools.count(1)

    def middleware(request):
        outside.send_packets_from_copy()
        if request.path != "/health" and next(counter) == _CRASHING_REQUEST and VERSION["change"] == "CRASH":
            print("the buffer pool is exhausted", flush=True)
            os._exit(_FATAL_EXIT_CODE)
        return get_response(request)

    return middleware


def _render(request, **context):
    return render(request, "page.html", {"version": VERSION["number"], **context})


def check_health(request):
    Order.objects.exists()
    return HttpResponse("ok")


def list_products(request):
    return _render(request, products=Product.objects.all())


def show_product(request, key):
    product = get_object_or_404(Product, pk=key)
    return _render(request, text=f"{product.name}: {10_000 // product.grams} in a parcel")


def show_about(request):
    return _render(request, text=reverse("catalogue" if VERSION["change"] == "BROKEN_PAGE" else "products"))


def show_rates(request):
    """This page works in production, and fails in every copy."""
    outside.call_service()
    return _render(request)


def create_order(request, number):
    Order.objects.create(number=number)
    return _render(request)


urlpatterns = [
    path("", list_products, name="products"),
    path("health", check_health),
    path("about/", show_about),
    path("rates/", show_rates),
    path("products/<int:key>/", show_product),
    path("orders/<int:number>", create_order),
    path("static/<path:path>", serve, {"document_root": "/app/static"}),
]
