"""Build dist/pvefleet.pyz from this checkout. The same commit and requirements.lock produce the same bytes."""

import os
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT))

from pvefleet.features.agent.single_file import EARLIEST, build  # noqa: E402


def main(target: Path) -> None:
    """Write the file to *target* atomically."""
    target.parent.mkdir(exist_ok=True)
    temporary = target.with_name(f".{target.name}.{os.getpid()}")
    temporary.write_bytes(build(wheel(), commit_time()))
    temporary.chmod(0o755)
    temporary.replace(target)


def wheel() -> dict[str, bytes]:
    """Build the wheel and return the content of each file in it, by name."""
    with tempfile.TemporaryDirectory() as directory:
        argv = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", directory]
        subprocess.run(argv, cwd=ROOT, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True)
        (wheel_file,) = Path(directory).glob("*.whl")
        with zipfile.ZipFile(wheel_file) as archive:
            return {name: archive.read(name) for name in archive.namelist()}


def commit_time() -> int:
    """Return the time of the last commit, or the earliest time that ZIP allows if there is no git repository."""
    argv = ["git", "-c", f"safe.directory={ROOT}", "log", "-1", "--format=%ct"]
    output = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    return int(output or EARLIEST)


if __name__ == "__main__":
    main(Path(sys.argv[1]) if len(sys.argv) > 1 else ROOT / "dist/pvefleet.pyz")
