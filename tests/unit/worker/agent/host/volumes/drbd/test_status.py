"""Tests of reading /proc/drbd."""

from __future__ import annotations

from orchestr8.worker.agent.host.volumes.drbd.status import UNCONFIGURED, parse_devices

COUNTERS = "    ns:0 nr:0 dw:12 dr:0 al:8 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:"
PROC = f"""\
version: 8.4.11 (api:1/proto:86-101)
srcversion: 8A6ECBB384627AB4D9C4760
 0: cs:Unconfigured

7500: cs:StandAlone ro:Secondary/Unknown ds:Consistent/DUnknown   r-----
{COUNTERS}65280
7501: cs:SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----
{COUNTERS}4
\t[=====>..............] sync'ed: 31.3% (4/65280)K
7502: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s---d-
{COUNTERS}0
7503: cs:VerifyT ro:Secondary/Primary ds:Failed/UpToDate C r-----
{COUNTERS}0
7504: cs:WFReportParams ro:Secondary/Unknown ds:Negotiating/Outdated C r-----
{COUNTERS}0
"""


def test_every_device_is_read():
    devices = parse_devices(PROC)
    assert devices.pop(0) is UNCONFIGURED
    assert [
        (minor, each.connection, each.is_primary, each.is_peer_primary, each.disk, each.peer_disk, each.is_frozen)
        for minor, each in devices.items()
    ] == [
        (7500, "StandAlone", False, False, "Consistent", "Unknown", False),
        (7501, "Connected", True, False, "UpToDate", "Inconsistent", False),
        (7502, "Connecting", True, False, "UpToDate", "Unknown", True),
        (7503, "Connected", False, True, "Diskless", "UpToDate", False),
        (7504, "Connecting", False, False, "Unknown", "Outdated", False),
    ]
    assert (devices[7501].out_of_sync_bytes, devices[7501].written_bytes) == (4096, 12 * 1024)
    assert [minor for minor, each in devices.items() if each.is_comparing] == [7503]
