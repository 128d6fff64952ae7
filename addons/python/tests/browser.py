"""Drives Chromium through its DevTools protocol, over a pipe."""

import base64
import itertools
import json
import os
import select
import subprocess
from pathlib import Path

from conftest import LIMIT_SECONDS, until


class Browser:
    def __init__(self, directory):
        command = ["chromium-headless-shell", "--no-sandbox", "--remote-debugging-pipe", f"--user-data-dir={directory}"]
        # It reads from the descriptor 3, and writes to 4.
        through_pipes = ["bash", "-c", 'exec "$@" 3<&0 4>&1 </dev/null &>/dev/null', "-"]
        self.process = subprocess.Popen(through_pipes + command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.numbers, self.received = itertools.count(1), b""

    def call(self, method, session=None, **parameters):
        request = {"id": next(self.numbers), "method": method, "params": parameters} | ({"sessionId": session} if session else {})
        self.process.stdin.write(json.dumps(request).encode() + b"\0")
        while True:
            while b"\0" not in self.received:
                assert select.select([self.process.stdout], [], [], LIMIT_SECONDS)[0], f"no answer to {method}"
                assert (more := os.read(self.process.stdout.fileno(), 1 << 20)), "the browser has ended"
                self.received += more
            text, _, self.received = self.received.partition(b"\0")
            message = json.loads(text)
            assert message.get("method") != "Runtime.exceptionThrown", message
            if message.get("id") == request["id"]:
                assert "error" not in message, message
                return message["result"]

    def close(self):
        self.process.stdin.close()
        self.process.wait(LIMIT_SECONDS)
        self.process.stdout.close()


class Page:
    def __init__(self, browser, address):
        self.browser, self.target = browser, browser.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = browser.call("Target.attachToTarget", targetId=self.target, flatten=True)["sessionId"]
        self.call("Runtime.enable")
        self.resize(1280)
        self.call("Page.navigate", url=address)

    def call(self, method, **parameters):
        return self.browser.call(method, self.session, **parameters)

    def resize(self, width):
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=800, deviceScaleFactor=1, mobile=False)

    def run(self, script):
        outcome = self.call("Runtime.evaluate", expression=script, returnByValue=True, userGesture=True)
        assert "exceptionDetails" not in outcome, outcome
        return outcome["result"].get("value")

    def texts(self, selector):
        return self.run(f"[...document.querySelectorAll({json.dumps(selector)})].map(node => node.innerText)")

    def text(self, selector):
        return " ".join(self.texts(selector))

    def at_once(self, *selectors):
        """Returns the text of each selector. No event comes between them."""
        text = "one => [...document.querySelectorAll(one)].map(node => node.innerText).join(' ')"
        return self.run(f"{json.dumps(selectors)}.map({text})")

    def shows(self, selector, part):
        try:
            until(f"{part!r} in {selector}", lambda: part in self.text(selector))
        except AssertionError as error:
            raise AssertionError(f"{error}:\n{self.text('body')}") from None
        return self.text(selector)

    def photograph(self, name):
        """Takes pictures to look at, if MILLPOND_PICTURES names a directory."""
        directory = os.environ.get("MILLPOND_PICTURES")
        for width, scheme in [(390, "dark"), (1280, "light")] if directory else []:
            self.resize(width)
            self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
            self.call("Runtime.evaluate", expression="new Promise(done => setTimeout(done, 700))", awaitPromise=True)
            clip = {"x": 0, "y": 0, "width": width, "height": 1300, "scale": 1}
            picture = self.call("Page.captureScreenshot", clip=clip, captureBeyondViewport=True)["data"]
            Path(directory, f"{name}-{width}.png").write_bytes(base64.b64decode(picture))

    def close(self):
        self.browser.call("Target.closeTarget", targetId=self.target)
