"""Translate a SQL dump. It must keep its line numbers, and psql must get its statements only as constants."""

from __future__ import annotations

import io
import re
from contextlib import suppress

from orchestr8 import limits
from orchestr8.applications.databases.dumps.mariadb import MariadbTranslator
from orchestr8.applications.databases.dumps.postgres import PostgresTranslator
from orchestr8.applications.databases.dumps.postgres_settings import TargetDatabase
from orchestr8.errors import BadRequest
from tests.fuzz.target import Target

_STATEMENT = re.compile(rb"select [\w.(]+'([0-9a-f]+)', 'hex'\), [\w.()]+ \\gexec \\\\ ")
_SEEDS = (
    b"-- PostgreSQL database dump\n\\restrict a\nSELECT E'\\';', $a$;\n$a$;\n-- PostgreSQL database dump complete\n",
    b'COPY public."a" (b, c) FROM stdin;\n1\t\\N\n\\.\nALTER TABLE a OWNER TO b;\n',
    b"CREATE EXTENSION a; /* ; */ SELECT pg_catalog.setval('a', 1);\n",
    b"CREATE FUNCTION a() BEGIN ATOMIC SELECT CASE WHEN b THEN 1 END; END;\n",
    b"CREATE DATABASE a LOCALE = 'C'; ALTER ROLE a IN DATABASE a SET b.c TO 'd', e; CREATE POLICY a ON b.c TO d, e;\n",
    b"SET client_encoding = 'SJIS'; CREATE EXTENSION pg_cron SCHEMA a; CREATE EVENT TRIGGER a; DROP TABLE a.b;\n",
    b"SET @a = @@sql_mode, NAMES sjis;\nDELIMITER //\nCREATE DEFINER=a@b TRIGGER a.b INSERT INTO a.c COLLATE d//\n",
    b"-- MariaDB dump 1\nCREATE DATABASE a\n;\nUSE `a`;\n/*!50013 DEFINER=`a`@`b` */;\n-- Dump completed\n",
)


def run(data: bytes) -> None:
    lines = io.BytesIO(data).readlines()
    with suppress(BadRequest):
        assert b"".join(MariadbTranslator(lines).translate()).count(b"\n") == len(lines) + 2
    with suppress(BadRequest):
        output = b"".join(PostgresTranslator(lines, TargetDatabase(), replace=True).translate())
        *translated, last, _, commit, _ = io.BytesIO(output).readlines()
        assert len(translated) == len(lines) and _STATEMENT.sub(b"", last) == b"\n" and commit.endswith(b"commit;\n")
        is_copying = False
        for line in translated:
            if is_copying:
                is_copying = line not in (b"\\.\n", b"\\.\r\n")
            else:
                assert _STATEMENT.sub(b"", line) == b"\n"
                texts = [bytes.fromhex(each.decode()) for each in _STATEMENT.findall(line)]
                is_copying = any(re.match(rb"(?is)COPY\s.*FROM\s+stdin\b", each) for each in texts[-1:])


TARGET = Target(
    run,
    seeds=lambda: _SEEDS,
    max_bytes=64 * limits.KIB,
    budget_seconds=3.0,  # 32,000 statements of one character take 2 s, and the time is proportional to their number
    words=(b"\\connect a\n", b"\\.\n", b"\r\n", b"$$", b"/*", b"*/", b"--", b" RENAME ", b"ROLLBACK;", b"\xef\xbb\xbf"),
)
