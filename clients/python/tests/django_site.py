"""A Django site that test_host.py runs under gunicorn's gevent worker."""

# Django must be imported after the patching.
# ruff: noqa: E402

import os

import gevent
from gevent import monkey

import latchkey
from latchkey import _renewer

ENDPOINT, LOCK = os.environ["ENDPOINT"], os.environ["LOCK"]

_renewer.MAX_RENEWAL_INTERVAL = 0.05
client = latchkey.Client(ENDPOINT)
kept = []
# With --preload, the client is used before and after the patching, and then the process forks.
client.acquire(LOCK).release()
monkey.patch_all()
client.acquire(LOCK).release()

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpResponse
from django.urls import path


def query(_request):
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1")
        return HttpResponse(cursor.fetchone()[0])


def second_client(request):
    with latchkey.Client(ENDPOINT) as other, other.lock(LOCK):
        return query(request)


def blocking(_request):
    """Blocks all greenlets, as a database driver in C does."""
    with client.lock(LOCK, ttl=600) as grant:
        until = grant._session.lifetime.until
        for _ in range(2000):
            monkey.get_original("time", "sleep")(0.01)
            if grant._session.lifetime.until > until:
                return HttpResponse("renewed")
    return HttpResponse("not renewed")


def timeout(_request):
    with gevent.Timeout(0.1, False), client.lock(LOCK):
        return HttpResponse("acquired")
    return HttpResponse("timed out")


def keep(_request):
    kept.append(client.acquire(LOCK, ttl=600))
    return HttpResponse("kept")


urlpatterns = [
    path("query", query),
    path("locked", client.lock(LOCK, client_id="site")(query)),
    path("second-client", second_client),
    path("blocking", blocking),
    path("timeout", timeout),
    path("keep", keep),
]

settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    DEBUG_PROPAGATE_EXCEPTIONS=True,
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
)
application = get_wsgi_application()
