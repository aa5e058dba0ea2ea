"""Emulate `lvs --reportformat json -o COLUMNS GROUP` of LVM 2.03.31, for the volumes that :mod:`copies` keeps."""

from __future__ import annotations

import json
import sys

from . import copies

NOT_FOUND = 5
_COLUMNS = ("lv_name", "pool_lv")
_REPORT = """\
  {{
      "report": [
          {{
              "lv": [
{volumes}              ]
          }}
      ]
      ,
      "log": [
{log}      ]
  }}
"""


def missing_group_errors(group: str) -> tuple[str, str]:
    """Return LVM's messages about a volume group that does not exist."""
    return f'Volume group "{group}" not found', f"Cannot process volume group {group}"


def _rows(records: list[dict[str, str]], indent: int) -> str:
    lines = ",\n".join(" " * indent + json.dumps(record, separators=(", ", ":")) for record in records)
    return f"{lines}\n" if lines else ""


def _missing_group_log(group: str) -> list[dict[str, str]]:
    """Return the command log. With a JSON report, LVM prints its errors there instead of on standard error."""
    entries = [*(("error", text, 0) for text in missing_group_errors(group)), ("status", "failure", NOT_FOUND)]
    return [
        {
            "log_seq_num": str(number),
            "log_type": kind,
            "log_context": "processing",
            "log_object_type": "vg",
            "log_object_name": group,
            **dict.fromkeys(("log_object_id", "log_object_group", "log_object_group_id"), ""),
            "log_message": message,
            "log_errno": "-1",
            "log_ret_code": str(code),
        }
        for number, (kind, message, code) in enumerate(entries, 1)
    ]


def main(argv: list[str]) -> int:
    """List the logical volumes of one volume group, sorted by name."""
    columns = argv[3].split(",") if len(argv) == 5 and argv[:3] == ["--reportformat", "json", "-o"] else [""]
    if not set(columns) <= set(_COLUMNS):
        print(f"  lvs: only --reportformat json -o {','.join(_COLUMNS)} GROUP is emulated", file=sys.stderr)
        return 3
    group = copies.group_directory(argv[4])
    if not group.is_dir():
        sys.stdout.write(_REPORT.format(volumes="", log=_rows(_missing_group_log(argv[4]), 10)))
        return NOT_FOUND
    pools = {path.name: "" for path in group.iterdir()} | {path.name: path.parent.name for path in group.glob("*/*")}
    volumes = [dict(zip(_COLUMNS, row, strict=True)) for row in sorted(pools.items())]
    selected = [{column: volume[column] for column in columns} for volume in volumes]
    sys.stdout.write(_REPORT.format(volumes=_rows(selected, 18), log=""))
    return 0
