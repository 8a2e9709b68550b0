"""The bounds of a number at any moment of a recording."""

import math
import time
from dataclasses import dataclass, field


@dataclass
class Rising:
    """A number that only grows, such as a log's end. After a power cut it must be at least what
    was promised by then, and at most what was asked for."""

    initial: int = 0
    asks: list = field(default_factory=list)
    promises: list = field(default_factory=list)
    answered: int = 0

    def ask(self, value):
        self.asks.append((time.monotonic(), value))

    def answer(self, value, is_promise=True):
        self.answered = value
        if is_promise:
            self.promise(value)

    def promise(self, value):
        self.promises.append((time.monotonic(), value))

    def asked(self, moment=math.inf):
        return max([self.initial, *(value for at, value in self.asks if at < moment)])

    def promised(self, moment=math.inf):
        return max([self.initial, *(value for at, value in self.promises if at < moment)])


def settled(value):
    return Rising(value, answered=value)
