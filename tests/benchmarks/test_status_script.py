"""The other tools in the status benchmark do the same work on the nodes as pvefleet."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import patch

from benchmarks.growth_cluster import GrowthCluster, unchanged
from benchmarks.status import status_script
from tests.support.in_memory.process import StageNode


def test_status_benchmark_gives_the_other_tools_the_script_of_cluster_status(tmp_path: Path) -> None:
    with patch.object(StageNode, "run", autospec=True, side_effect=StageNode.run) as run:
        GrowthCluster(tmp_path, 3, 9, unchanged).run("cluster.status")

    assert status_script() in run.call_args_list[0].kwargs["stdin"]
