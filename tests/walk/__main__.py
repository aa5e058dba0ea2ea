"""Play histories. With one seed, print its screens. With two, list the bad histories in that range, and count them."""

import argparse
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from tests.walk.history import SHAPES, play
from tests.walk.judge import Outcome

_MAX_LINE = 240


def main(arguments):
    parser = argparse.ArgumentParser("python -m tests.walk", description=__doc__)
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("last", type=int, nargs="?", help="the end of the range, which is not played")
    parser.add_argument("--jobs", type=int, default=1, help="the number of processes (default: 1)")
    parser.add_argument("--screens", type=Path, metavar="DIRECTORY", help="write each bad history to SEED.txt there")
    options = parser.parse_args(arguments)
    if options.last is None:
        history = play(options.first)
        print(history.screens, history, sep="\n")
        return int(not history.verdict.is_flawless)
    if options.last <= options.first:
        parser.error("the range has no seed")
    histories = []
    with ProcessPoolExecutor(options.jobs) as pool:
        for history in pool.map(play, range(options.first, options.last)):
            histories.append(history)
            if not history.verdict.is_flawless:
                print(str(history)[:_MAX_LINE], flush=True)
                if options.screens:
                    options.screens.mkdir(parents=True, exist_ok=True)
                    (options.screens / f"{history.seed}.txt").write_text(f"{history.screens}\n{history}\n")
    print(*summary(histories), sep="\n")
    return int(not all(history.verdict.is_flawless for history in histories))


def summary(histories):
    verdicts = [history.verdict for history in histories]
    flawless = sum(verdict.is_flawless for verdict in verdicts)
    yield f"\n{flawless} of {len(verdicts)} histories ({flawless / len(verdicts):.1%}) reach the goal without a flaw"
    yield "\nOutcomes:"
    yield from (f"{sum(verdict.outcome is outcome for verdict in verdicts):5}  {outcome}" for outcome in Outcome)
    yield "\nHistories that reach the goal with a flaw:"
    flaws = Counter(kind for verdict in verdicts for kind in dict(verdict.flaws))
    yield from (f"{number:5}  {kind}" for kind, number in flaws.most_common())
    yield f"\n{'SHAPE':14}{'PLAYED':>7}{'GOAL':>6}{'FLAWLESS':>10}"
    for shape in SHAPES:
        own = [history.verdict for history in histories if history.setting.shape == shape]
        goals = sum(verdict.outcome is Outcome.GOAL for verdict in own)
        yield f"{shape:14}{len(own):7}{goals:6}{sum(verdict.is_flawless for verdict in own):10}"


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
