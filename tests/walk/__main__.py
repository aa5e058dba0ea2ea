"""Play histories. With one seed, print its screens. With two, print a verdict for each seed in that range."""

import collections
import json
import sys

from tests.walk.history import play


def main(seeds):
    if len(seeds) == 1:
        verdict, screens = play(seeds[0])
        print(screens, json.dumps(verdict), sep="\n")
        return
    outcomes = collections.Counter()
    for seed in range(*seeds):
        verdict, _ = play(seed)
        outcomes[verdict["outcome"]] += 1
        print(json.dumps(verdict), flush=True)
    print(dict(outcomes.most_common()), file=sys.stderr)


if __name__ == "__main__":
    main([int(argument) for argument in sys.argv[1:]])
