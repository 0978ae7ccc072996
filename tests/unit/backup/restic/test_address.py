from __future__ import annotations

import pytest

from orchestr8.backup.restic.address import normalize_address, parse_address
from orchestr8.errors import BadRequest

S3 = "s3://backups/home?endpoint=http://127.0.0.1:3900"
S3_LOCATION = "s3:http://127.0.0.1:3900/backups/home/cluster"


@pytest.mark.parametrize(
    ("written", "stored", "location"),
    [
        (S3, S3, S3_LOCATION),
        (f" {S3}\r", S3, S3_LOCATION),
        ("s3:http://127.0.0.1:3900/backups/home", S3, S3_LOCATION),
        (f"{S3}/backups", S3, S3_LOCATION),
        (f"{S3}/backups/&region=a", f"{S3}&region=a", S3_LOCATION),
        ("s3:s3.test/backups", "s3://backups?endpoint=https://s3.test", "s3:https://s3.test/backups/cluster"),
        ("sftp://me@nas/srv/b", "sftp://me@nas/srv/b", "sftp://me@nas:22//srv/b/cluster"),
        ("sftp:me@nas:/srv/b", "sftp://me@nas/srv/b", "sftp://me@nas:22//srv/b/cluster"),
        ("sftp:me@[fd00::1]:/srv/b", "sftp://me@[fd00::1]/srv/b", "sftp://me@[fd00::1]:22//srv/b/cluster"),
        ("sftp:me@nas:b", "sftp://me@nas/b?relative-to=home", "sftp://me@nas:22/b/cluster"),
        ("sftp:me@nas:~/b", "sftp://me@nas/b?relative-to=home", "sftp://me@nas:22/b/cluster"),
        ("sftp://me@nas:23/~/b", "sftp://me@nas:23/b?relative-to=home", "sftp://me@nas:23/b/cluster"),
        ("sftp://me@nas:23/./b", "sftp://me@nas:23/b?relative-to=home", "sftp://me@nas:23/b/cluster"),
        ("/mnt/b", "/mnt/b", "/mnt/b/cluster"),
    ],
)
def test_forms_of_an_address(written, stored, location):
    assert normalize_address(written) == normalize_address(stored) == stored
    assert parse_address(stored).restic_location("cluster") == location


def test_stored_tilde_keeps_its_meaning():
    assert parse_address("sftp://root@nas/~/b").restic_location("cluster") == "sftp://root@nas:22//~/b/cluster"


@pytest.mark.parametrize(
    ("written", "cause"),
    [
        (f"{S3}&bucket-lookup=dns", f"IP address. Use the server's name, or write '{S3}'"),
        (f"{S3}&bucket-lookup=host", "must be one of auto, dns, path"),
        (f"{S3}&style=dns", "the only options"),
        (f"{S3}/other", "write the endpoint as"),
        ("s3://backups/home", "no endpoint"),
        ("s3:http://127.0.0.1:3900", "names no bucket"),
        ("s3:https://id:hunter2@s3.test/backups", "contains a password"),
        ("sftp:nas:/srv/b", "its user is missing"),
        ("sftp:me:hunter2@nas:/srv/b", "its user is missing"),
        ("sftp:-oProxyCommand=x@nas:b", "its user is missing or malformed"),
        ("sftp://me@nas", "its directory is missing"),
        ("sftp:me@nas:../b", '".."'),
        ("b2:bucket:path", "write s3://"),
    ],
)
def test_error_names_the_cause_but_no_password(written, cause):
    with pytest.raises(BadRequest) as refused:
        normalize_address(written)
    assert cause in refused.value.message
    assert "hunter2" not in refused.value.message
