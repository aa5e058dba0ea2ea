"""Tests for the version from which a change of corosync.conf continues."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.features.corosync.conf_edit import with_version
from pvefleet.features.corosync.write_conf import highest_version
from tests.support.in_memory.world import make_corosync_world


@pytest.mark.parametrize("copy", ["conf_running_file", "conf_cluster_file"])
def test_highest_version_includes_a_newer_file_on_a_single_node(copy: str) -> None:
    cluster = make_corosync_world(3).facts()
    first, *others = cluster.nodes
    seen = getattr(first, copy)
    newer = seen.with_value(replace(seen.value, conf=with_version(seen.value.conf, 70)))

    assert highest_version(cluster) < 70
    assert highest_version(replace(cluster, nodes=(replace(first, **{copy: newer}), *others))) == 70
