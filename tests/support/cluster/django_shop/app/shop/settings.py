"""The settings, which both the server and the migration load."""

import os
from urllib.parse import urlsplit

from .outside import send_packets_from_copy

send_packets_from_copy()

_url = urlsplit(os.environ["DATABASE_URL"])
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": _url.hostname,
        "NAME": _url.path[1:],
        "USER": _url.username,
        "PASSWORD": _url.password,
        "CONN_MAX_AGE": None,
    }
}
ALLOWED_HOSTS = ["shop.lab", os.environ.get("ORCHESTR8_COPY_HOST", "")]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
INSTALLED_APPS = ["shop"]
LOGGING_CONFIG = None  # errors then go to standard error
MIDDLEWARE = ["django.middleware.common.CommonMiddleware", "shop.views.count_requests"]
ROOT_URLCONF = "shop.views"
SECRET_KEY = "only for tests"
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
TIME_ZONE = "UTC"
USE_I18N = USE_TZ = False
