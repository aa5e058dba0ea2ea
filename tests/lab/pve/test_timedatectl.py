"""Test that the emulated timedatectl prints the properties that pvefleet's checks read, in systemd's format."""

from __future__ import annotations

from lab.pve.layout import NodeSettings
from lab.pve.timedatectl import properties, show

NOW = 1_795_232_539.5


def node(skew: float = 0.0) -> dict[str, str]:
    return properties(NodeSettings(name="pve01", links=("10.77.0.1",), date_skew=skew), NOW)


def test_timedatectl_show_prints_all_properties_in_systemds_format() -> None:
    assert show(node(), [], value_only=False) == (
        "Timezone=Etc/UTC\nLocalRTC=no\nCanNTP=yes\nNTP=yes\nNTPSynchronized=yes\n"
        "TimeUSec=Sat 2026-11-21 03:42:19 UTC\nRTCTimeUSec=Sat 2026-11-21 03:42:19 UTC\n"
    )


def test_timedatectl_show_value_prints_the_bare_value_or_nothing_if_unknown() -> None:
    assert show(node(), ["NTPSynchronized"], value_only=True) == "yes\n"
    assert show(node(), ["Nonsense"], value_only=True) == ""


def test_timedatectl_reports_a_skewed_clock_as_not_ntp_synchronized() -> None:
    skewed = node(3600.0)
    assert skewed["NTPSynchronized"] == "no"
    assert skewed["TimeUSec"] == "Sat 2026-11-21 04:42:19 UTC"
