"""Opens the console of real clusters in headless Chromium, causes failures, and checks what the page shows."""

import argparse
import re
import shutil
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

from clusters import TIMEOUT_S, Closed, Dev, Mixed, spawn
from playwright.sync_api import expect, sync_playwright

VIEWPORTS = {"desktop": {"width": 1280, "height": 900}, "phone": {"width": 375, "height": 812}}
# A valid name that would become an element if it were inserted as HTML.
MARKUP = "<img>"
# The browser resolves this to loopback, and takes it for another host.
REMOTE_HOST = "replica.test"


@contextmanager
def opened(browser, url, **options):
    """A page that must have no script error, policy violation, dialog or request to another address."""
    page, problems = browser.new_page(viewport=VIEWPORTS["desktop"], **options), []
    page.on("pageerror", lambda error: problems.append(error))
    page.on("dialog", lambda dialog: problems.append(dialog.message))
    page.on("request", lambda request: request.url.startswith(url) or problems.append(request.url))
    # Connections fail while the test has the replica down.
    page.on("console", lambda line: line.type != "error" or "net::ERR_" in line.text or problems.append(line.text))
    try:
        page.goto(url)
        yield page
    except AssertionError:
        print(page.inner_text("body"), problems)
        raise
    finally:
        page.close()
    assert not problems, problems


def photograph(page, path):
    """Saves the page at each width in light and dark, and checks that it fits the width."""
    for width, viewport in VIEWPORTS.items():
        page.set_viewport_size(viewport)
        # The header sticks to the top of the view.
        page.evaluate("scrollTo(0, 0)")
        for scheme in ("light", "dark"):
            page.emulate_media(color_scheme=scheme)
            # Hiding the caret would inject a style, which the page's policy forbids.
            page.screenshot(path=f"{path}-{width}-{scheme}.png", full_page=True, caret="initial")
        too_wide = "all => all.filter(one => one.scrollWidth > one.clientWidth).map(one => one.id || one.className || one.tagName)"
        assert page.locator("html, .card, .scroll").evaluate_all(too_wide) == [], width
    page.set_viewport_size(VIEWPORTS["desktop"])


def member(page, name):
    return page.locator("#members tbody tr").filter(has=page.locator(".name").get_by_text(name, exact=True))


def failures(browser, stack, quorate, screenshots):
    dev = Dev(stack, quorate)
    dev.put("private-key", "private-value")
    spawn(stack, quorate, "worker", "--seeds", dev.seeds, "--kind", "proxy", "--name", MARKUP, "--zone", MARKUP)
    for name, priority in (("host-1", "110"), ("host-2", "100")):
        campaign = ["--role", "milvus", "--name", name, "--priority", priority]
        spawn(stack, quorate, "run", "--seeds", dev.seeds, *campaign, "--", "sleep", "3600", stderr=subprocess.DEVNULL)
    with opened(browser, dev.console) as page:
        expect(page.locator("#leader .value")).to_have_text(re.compile("^[abc]$"))
        viewer = min(set("abc") - {page.inner_text("#leader .value")})

    with opened(browser, dev.consoles[viewer]) as page:
        expect(page.locator("#connection")).to_have_text(f"Live from replica {viewer}")
        expect(page.locator("#members").get_by_text("Ready", exact=True)).to_have_count(3)
        expect(page.locator("#keys .value")).to_have_text("1")
        expect(page.locator("#tables-section")).to_be_hidden()
        dev.put(f"/tables/{MARKUP}/private", "private")
        expect(page.locator("#tables tbody td")).to_have_text([MARKUP, "1", "28 B"])
        expect(page.locator("#data-version")).to_have_text("Data version 0")
        expect(page.locator("#roles tbody tr")).to_contain_text(re.compile("milvus.*Held.*priority 110.*priority 100"))
        expect(page.locator("#workers")).to_contain_text(re.compile(r"\d data channel"))
        expect(page.locator("#workers .name", has_text=MARKUP)).to_have_count(1)
        expect(page.locator("main img")).to_have_count(0)
        expect(page.locator("#charts figure").filter(has=page.locator("path[d*=L]"))).to_have_count(4)
        page.locator("#percentile").get_by_text("p50").click()
        expect(page.locator("#charts")).to_contain_text("Request latency p50")
        assert "private" not in page.content()
        photograph(page, screenshots / "healthy")

        old = page.inner_text("#leader .value")
        assert old != viewer, "the leader changed without a fault"
        dev.send(f"kill {old}")
        expect(page.locator("#leader .value")).to_have_text(re.compile(f"^(?!{old})[abc]$"))
        crash = page.locator("#timeline tbody tr", has_text="Crash")
        expect(crash).to_contain_text(re.compile(rf"{old} → [abc].*Elect \d.*Commit \d"))
        expect(member(page, old)).to_contain_text("Unreachable")
        expect(page.locator("#health")).to_contain_text(re.compile("Degraded.*2 of 3 voters up"))
        expect(page.locator("#warnings")).to_contain_text(re.compile(f"{old} is unreachable.*Start it"))
        photograph(page, screenshots / "leader-killed")

        (third,) = set("abc") - {old, viewer}
        dev.send(f"pause {third}")
        expect(page.locator("#health")).to_contain_text(re.compile("No leader.*1 of 3 voters up"))
        expect(member(page, third)).to_contain_text("Unreachable")
        photograph(page, screenshots / "no-leader")

        dev.send(f"kill {viewer}")
        expect(page.locator("#offline")).to_contain_text(f"Cannot reach replica {viewer}")
        # It last saw no other replica, and still knows where their consoles are.
        expect(page.locator("#offline").get_by_role("link")).to_have_text(sorted([old, third]))
        photograph(page, screenshots / "disconnected")

        for command in (f"resume {third}", f"start {old}", f"start {viewer}"):
            dev.send(command)
        expect(page.locator("#offline")).to_be_empty()
        expect(page.locator("#members").get_by_text("Ready", exact=True)).to_have_count(3)
        # The restarted replica has it from the one that kept running.
        expect(crash.last).to_contain_text(f"{old} → ")


def on_call(browser, stack, quorate, python, screenshots):
    cluster = Closed(stack, quorate)
    console, pool = cluster.consoles["a"], f"models{MARKUP}"
    spawn(stack, python, Path(__file__).with_name("fleet.py"), MARKUP, env=cluster.as_user("operator"), stderr=subprocess.DEVNULL)
    campaign = ["--role", "scheduler", "--name", "host-1", "--host-check", "false"]
    spawn(stack, quorate, "run", *campaign, "--", "sleep", "3600", env=cluster.as_user("worker"), stderr=subprocess.DEVNULL)

    with opened(browser, console.replace("127.0.0.1", REMOTE_HOST)) as page:
        expect(page.locator("#login")).to_contain_text("kubectl port-forward")
        expect(page.locator("#login a")).to_have_count(0)
        expect(page.locator("#waiting")).to_contain_text(re.compile(r"100,00[12].*Of 100,003 items"))
        expect(page.locator("#vacant .value")).to_have_text("1")
        expect(page.locator("#health")).to_contain_text("Needs attention")
        expect(page.locator("#workers-section")).to_be_hidden()
        assert not re.search("models<|models&|backlog|host-1", page.content())
        photograph(page, screenshots / "closed")

    login = {"username": "quorate-viewer", "password": cluster.run("secret", "password", "viewer")}
    with opened(browser, console, http_credentials=login) as page:
        expect(page.locator("#roles")).to_contain_text(re.compile("Role 1.*Vacant"))
        page.get_by_role("link", name="Log in").click()
        expect(page.locator("#roles")).to_contain_text(re.compile("scheduler.*Vacant.*host-1.*not eligible"))
        expect(page.locator("#login")).to_have_count(0)
        items = page.locator("#pool-items tbody tr")

        page.get_by_role("link", name="backlog").click()
        expect(items).to_have_count(50)
        page.get_by_role("link", name="Next page").click()
        expect(items.first).to_contain_text("job-000050")
        page.get_by_label("Search keys").fill("99999")
        expect(items).to_have_text([re.compile("job-099999.*Waiting.*the pool has no worker")])

        page.get_by_role("link", name=pool).click()
        expect(items).to_have_count(3)
        expect(items.nth(1)).to_contain_text(re.compile(f"good{MARKUP}.*Ready.*gpu{MARKUP}"))
        expect(page.locator("#pool-workers")).to_contain_text(re.compile(f"gpu{MARKUP}.*kind={MARKUP}"))
        page.get_by_label("State", exact=True).select_option(label="Not ready")
        expect(items).to_contain_text([f"cannot read {MARKUP}", f"no worker has {MARKUP}"])
        page.get_by_role("link", name="broken").click()
        expect(page.locator("#pool-item")).to_contain_text(re.compile(f"Earlier owner.*gpu{MARKUP}.*never.*it has failed.*covers the last"))
        expect(page.locator("main img")).to_have_count(0)
        assert "private" not in page.content()
        photograph(page, screenshots / "on-call")

    # As after a click on the browser's warning, which accepts only the certificate that it has shown.
    client_port = f"https://{cluster.cluster.members['a'].address}/"
    with opened(browser, client_port, http_credentials=login, ignore_https_errors=True) as page:
        expect(page.locator("#roles")).to_contain_text("scheduler")


def old_peers(browser, stack, quorate, released, screenshots):
    cluster = Mixed(stack, {"a": quorate, "b": released, "c": released})
    transfer = [quorate, "leader", "transfer", "--to", "b", "--seeds", cluster.seeds, "--deadline-ms", f"{TIMEOUT_S}s"]
    subprocess.run(transfer, check=True, stdout=subprocess.DEVNULL)
    with opened(browser, cluster.consoles["a"]) as page:
        expect(page.locator("#leader .value")).to_have_text("b")
        expect(page.locator("#health")).to_contain_text("3 of 3 voters up")
        expect(member(page, "c")).to_contain_text(re.compile(r"Follower.*0\.10\.0"))
        expect(page.locator("#warnings")).to_contain_text("The replicas run different versions")
        photograph(page, screenshots / "old-peers")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", help="the binary to test")
    parser.add_argument("released", help="the binary of the previous release")
    parser.add_argument("python", help="a Python that has Quorate's client")
    parser.add_argument("screenshots", type=Path, help="the directory for the screenshots")
    arguments = parser.parse_args()
    chromium = shutil.which("chromium") or parser.error("chromium is not on PATH")
    arguments.screenshots.mkdir(parents=True, exist_ok=True)
    expect.set_options(timeout=TIMEOUT_S * 1000)
    with sync_playwright() as playwright:
        flags = ["--disable-gpu", "--no-proxy-server", f"--host-resolver-rules=MAP {REMOTE_HOST} 127.0.0.1"]
        browser = playwright.chromium.launch(executable_path=chromium, args=flags)
        with ExitStack() as stack:
            on_call(browser, stack, arguments.quorate, arguments.python, arguments.screenshots)
        with ExitStack() as stack:
            failures(browser, stack, arguments.quorate, arguments.screenshots)
        with ExitStack() as stack:
            old_peers(browser, stack, arguments.quorate, arguments.released, arguments.screenshots)
    print(f"the console showed every failure; the screenshots are in {arguments.screenshots}")


if __name__ == "__main__":
    main()
