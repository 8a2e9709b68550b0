"""Headless Chromium, driven by its DevTools protocol over a pair of pipes.

    with Browser() as browser:
        browser.open("http://127.0.0.1:9644/")
        browser.click("#pause")
        browser.evaluate("document.title")

The program is the one that the variable CHROMIUM names, or `chromium` on the PATH.
"""

import base64
import contextlib
import json
import os
import select
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from system.support import lib

ANSWER_S = 60
FLAGS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--remote-debugging-pipe",
)
# By name: the code of the key, and the text that it types.
KEYS = {"Enter": (13, "\r"), "Escape": (27, ""), "Tab": (9, ""), "ArrowDown": (40, "")}


class Browser:
    """One tab. `errors` has its uncaught exceptions and what its security policy refused."""

    def __init__(self):
        program = os.environ.get("CHROMIUM") or shutil.which("chromium")
        if not program:
            raise RuntimeError("chromium is not on the PATH: run scripts/dev/client-deps")
        self.folder = Path(tempfile.mkdtemp(prefix="uringlog-browser-"))
        self.errors, self.unread, self.calls, self.session = [], b"", 0, None
        # Chromium refuses to start as root with its sandbox.
        flags = [*FLAGS, *["--no-sandbox"] * (os.geteuid() == 0), f"--user-data-dir={self.folder}"]
        with open(self.folder / "log", "wb") as log:
            # It reads commands from descriptor 3 and answers on 4.
            self.process = subprocess.Popen(
                ["/bin/sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >&2', "sh", program, *flags],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                start_new_session=True,
            )
        try:
            tab = self.call("Target.createTarget", url="about:blank")
            self.session = self.call("Target.attachToTarget", **tab, flatten=True)["sessionId"]
            self.call("Runtime.enable")
            self.call("Log.enable")
        except BaseException:
            self.close()
            raise

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)

    def open(self, url):
        """Loads the page anew, also where only the fragment differs."""
        for address in ("about:blank", url):
            failure = self.call("Page.navigate", url=address).get("errorText")
            if failure:
                raise RuntimeError(f"{address}: {failure}")
        self.wait_for("location.href !== 'about:blank' && document.readyState === 'complete'")

    def evaluate(self, script):
        """The value of the script's last expression, as JSON carries it; a promise is awaited."""
        answer = self.call(
            "Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True
        )
        if "exceptionDetails" in answer:
            raise RuntimeError(f"{script}: {answer['exceptionDetails']}")
        return answer["result"].get("value")

    def wait_for(self, script, seconds=ANSWER_S):
        """Its first value that is true."""
        return lib.wait_until(lambda: self.evaluate(script), script, seconds, 0.1)

    def text(self, selector):
        """What the first such element shows; nothing if there is none."""
        return self.evaluate(f"document.querySelector({json.dumps(selector)})?.innerText ?? ''")

    def click(self, selector):
        """With the mouse, in the middle of the first such element."""
        x, y = self.evaluate(f"""{{
            const target = document.querySelector({json.dumps(selector)});
            target.scrollIntoView({{block: "center"}});
            const box = target.getClientRects()[0];
            [box.x + box.width / 2, box.y + box.height / 2]
        }}""")
        for kind in ("mousePressed", "mouseReleased"):
            self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)

    def press(self, key):
        """One of KEYS."""
        code, text = KEYS[key]
        event = {"key": key, "code": key, "windowsVirtualKeyCode": code}
        self.call("Input.dispatchKeyEvent", type="keyDown", text=text, **event)
        self.call("Input.dispatchKeyEvent", type="keyUp", **event)

    def type(self, text):
        """Into the element that has the focus."""
        self.call("Input.insertText", text=text)

    def resize(self, width, height=900, scheme="light"):
        """The window in pixels, and whether the user prefers light or dark."""
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.call("Emulation.setDeviceMetricsOverride", **size)
        preference = {"name": "prefers-color-scheme", "value": scheme}
        self.call("Emulation.setEmulatedMedia", features=[preference])

    def screenshot(self, path):
        """The window as a PNG file."""
        Path(path).write_bytes(base64.b64decode(self.call("Page.captureScreenshot")["data"]))

    def call(self, method, **parameters):
        """Any method of the DevTools protocol; its result."""
        self.calls += 1
        message = {"id": self.calls, "method": method, "params": parameters}
        if self.session:
            message["sessionId"] = self.session
        self.process.stdin.write(json.dumps(message).encode() + b"\0")
        self.process.stdin.flush()
        deadline = time.monotonic() + ANSWER_S
        while (answer := self.receive(method, deadline)).get("id") != self.calls:
            event = answer.get("params", {})
            if "exceptionDetails" in event or event.get("entry", {}).get("source") == "security":
                self.errors.append(event)
        if "error" in answer:
            raise RuntimeError(f"{method}: {answer['error']}")
        return answer["result"]

    def receive(self, method, deadline):
        pipe = self.process.stdout.fileno()
        while b"\0" not in self.unread:
            is_ready = select.select([pipe], [], [], max(0, deadline - time.monotonic()))[0]
            more = os.read(pipe, 1 << 20) if is_ready else b""
            if not more:
                log = (self.folder / "log").read_text(errors="replace")[-2000:]
                raise RuntimeError(f"Chromium does not answer {method}: {log}")
            self.unread += more
        message, self.unread = self.unread.split(b"\0", 1)
        return json.loads(message)
