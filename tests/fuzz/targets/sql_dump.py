"""Translate a SQL dump. It must keep its line numbers, and psql must get its statements only as constants."""

from __future__ import annotations

import io
import re
from contextlib import suppress

from orchestr8 import limits
from orchestr8.applications.databases.dump_text import translate_mariadb_dump, translate_postgres_dump
from orchestr8.errors import BadRequest
from tests.fuzz.target import Target

_STATEMENT = re.compile(rb"select [\w.(]+'([0-9a-f]+)', 'hex'\), [\w.()]+ \\gexec \\\\ ")
_SEEDS = (
    b"-- PostgreSQL database dump\n\\restrict a\nSELECT E'\\';', $a$;\n$a$;\n-- PostgreSQL database dump complete\n",
    b'COPY public."a" (b, c) FROM stdin;\n1\t\\N\n\\.\nALTER TABLE a OWNER TO b;\n',
    b"CREATE EXTENSION a; /* ; */ SELECT pg_catalog.setval('a', 1);\n",
    b"CREATE FUNCTION a() BEGIN ATOMIC SELECT CASE WHEN b THEN 1 END; END;\n",
    b"-- MariaDB dump 1\nCREATE DATABASE a\n;\nUSE `a`;\n/*!50013 DEFINER=`a`@`b` */;\n-- Dump completed\n",
)


def run(data: bytes) -> None:
    lines = io.BytesIO(data).readlines()
    with suppress(BadRequest):
        assert b"".join(translate_mariadb_dump(lines)).count(b"\n") == len(lines) + 1
    with suppress(BadRequest):
        *pieces, _ = translate_postgres_dump(lines, set())
        assert b"".join(pieces).count(b"\n") == len(lines)
        is_copying = False
        for piece in pieces:
            if statement := _STATEMENT.fullmatch(piece):
                is_copying = bytes.fromhex(statement[1].decode()).upper().startswith(b"COPY")
            else:
                assert is_copying or piece == b"\n"
                is_copying &= piece not in (b"\\.\n", b"\\.\r\n")


TARGET = Target(
    run,
    seeds=lambda: _SEEDS,
    max_bytes=64 * limits.KIB,
    budget_seconds=1.0,
    words=(b"\\connect a\n", b"\\.\n", b"\r\n", b"$$", b"/*", b"*/", b"--", b" RENAME ", b"ROLLBACK;", b"\xef\xbb\xbf"),
)
