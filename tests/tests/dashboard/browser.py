"""What people do with the dashboard, done by Chromium."""

import json
import sys

from selenium import webdriver
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.wait import WebDriverWait

PATIENCE = 90


class Page:
    def __init__(self, url, size="1440,1000"):
        options = webdriver.ChromeOptions()
        options.binary_location = "/usr/bin/chromium"
        # The cluster's authority is its own; containers often lack what a sandbox and shared memory take.
        options.accept_insecure_certs = True
        for flag in ["--headless=new", "--no-sandbox", "--disable-dev-shm-usage", "--window-size=" + size]:
            options.add_argument(flag)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
        service = webdriver.ChromeService("/usr/bin/chromedriver")
        self.browser = webdriver.Chrome(options, service)
        self.browser.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": "Europe/Paris"})
        self.origin = url.split("#")[0]
        self.browser.get(url)

    def wait(self, what, fits):
        wait = WebDriverWait(self.browser, PATIENCE, 0.1, [Exception])
        try:
            return wait.until(lambda _: fits())
        except Exception:
            text = self.browser.find_element(By.TAG_NAME, "body").text
            raise SystemExit(f"{what}: not within {PATIENCE} s. The page says:\n{text}\n{self.complaints()}")

    def text(self, place="body"):
        return self.browser.find_element(By.CSS_SELECTOR, place).text

    def says(self, words, place="body"):
        self.wait(f"{place} says {words!r}", lambda: words in self.text(place))

    def find(self, name, place="body", tag="button"):
        found = self.browser.find_elements(By.CSS_SELECTOR, f"{place} {tag}")
        return next(item for item in found if item.text == name)

    def press(self, name, place="body", tag="button"):
        self.wait(f"{tag} {name!r} in {place}", lambda: self.find(name, place, tag).click() or True)

    def do(self, name, line, place="main"):
        """Presses a button, sees the command that it stands for, and agrees."""
        self.press(name, place)
        self.says(line, "#ask .line")
        self.press(name, "#ask")
        self.says("Accepted: " + line, "#said")

    def go(self, path, words):
        self.browser.get(self.origin + path)
        self.says(words, "main h1")

    def draw_anew(self):
        """Waits until the page has been drawn once more, as it is after each event of the cluster."""
        body = "document.querySelector('tbody')"
        self.browser.execute_script(f"{body}.dataset.old = ''; document.dispatchEvent(new Event('visibilitychange'))")
        self.wait("the page to be drawn anew", lambda: self.browser.execute_script(f"return !('old' in {body}.dataset)"))

    def run(self, module, names, script):
        """What a script returns that has these names of one of the page's modules."""
        place = f"`${{document.querySelector('script[src]').src}}/../{module}`"
        return self.browser.execute_script(f"return import({place}).then(async ({{ {names} }}) => {{ {script} }})")

    def complaints(self):
        return [entry["message"] for entry in self.browser.get_log("browser")]

    def end(self, expected=()):
        # Managers may elect a leader at any time, and answer so meanwhile.
        expected = [*expected, "the server responded with a status of 503"]
        strange = [text for text in self.complaints() if not any(word in text for word in expected)]
        assert not strange, strange
        for entry in self.browser.get_log("performance"):
            message = json.loads(entry["message"])["message"]
            if message["method"] == "Network.requestWillBeSent":
                asked = message["params"]["request"]["url"]
                assert asked.startswith((self.origin, "data:")), asked
        self.browser.quit()


def tour(link, node, picture):
    page = Page(link)
    page.says("user-office-sync", "h1")
    assert "#login" not in page.browser.current_url, "the token stays in the history"
    page.says("user-office-sync", ".problem h3")
    page.says("initialisation failed", ".problem .logs")
    assert page.text(".problem h3 time").startswith("for "), "the first failure is told as the last"
    page.says("beam time MX-2521", "[aria-labelledby=places]")
    page.says("1 of 3 replicas", ".release")
    page.says("ispyb", "[aria-labelledby=traffic]")
    page.wait("requests of exi, some of which fail", lambda: page.browser.find_element(By.CSS_SELECTOR, ".traffic .errors .curve"))
    if picture:
        page.wait("replicas of some age", lambda: not page.browser.find_elements(By.CLASS_NAME, "young"))
        page.browser.save_screenshot(picture)

    page.do("Promote", "orchctl deploy promote ispyb", ".release")
    page.wait("the release to be done", lambda: "done" in page.text(".releases"))

    page.browser.find_element(By.TAG_NAME, "body").send_keys("/")
    page.browser.switch_to.active_element.send_keys("elo")
    page.says("elog", "#found")
    page.browser.switch_to.active_element.send_keys(Keys.ENTER)
    page.says("elog", "main h1")
    page.says("listening", ".logs")
    field = page.browser.find_element(By.ID, "wanted")
    field.clear()
    page.press("Scale", "main")
    assert not page.browser.find_element(By.ID, "ask").get_attribute("open"), "an empty field is taken for 0"
    first = page.browser.find_element(By.CSS_SELECTOR, ".logs li")
    field.send_keys("2", Keys.ENTER)
    page.says("orchctl scale elog=2", "#ask .line")
    page.press("Scale", "#ask")
    page.wait("two replicas", lambda: len(page.browser.find_elements(By.CSS_SELECTOR, "[aria-labelledby=replicas] tbody tr")) == 2)
    page.says("elog.2", ".logs")
    assert first.is_displayed(), "the lines that somebody reads go when a replica starts"
    local = """const time = arguments[0].querySelector("time");
    return Number(time.textContent.slice(0, 2)) === new Date(time.title).getHours();"""
    assert page.browser.execute_script(local, first), "lines have another time than the curves"
    header = """const headers = { "orch-key": key.get(), "orch-port": location.port };
    const answer = await fetch("/v1/services/elog/logs?tail=1", { headers });
    return answer.headers.get("x-accel-buffering");"""
    assert page.run("api.js", "key", header) == "no", "nginx would hold lines back"
    hiding = """const [real, streams] = [fetch, []];
    fetch = (to, how) => {
      if (/events|follow/.test(to)) streams.push(how.signal);
      return real(to, how);
    };
    performance.getEntriesByType = () => [{ nextHopProtocol: "http/1.1" }];
    const open = [true, false, true, false].map((value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
      return streams.filter(({ aborted }) => !aborted).length;
    });
    delete document.hidden;
    delete performance.getEntriesByType;
    fetch = real;
    return open;"""
    assert page.browser.execute_script(hiding) == [0, 2, 0, 2], "a hidden tab keeps some of the six connections"
    page.press("Restart", "main")
    page.says("newest release is 1", "#ask")
    page.browser.execute_script("const go = document.querySelector('#ask .main'); go.click(); go.click()")
    page.says("Accepted: orchctl service update elog --force", "#said")
    page.press("Roll back", "main")
    page.says("newest release is 2", "#ask")
    assert page.browser.switch_to.active_element.text == "Cancel", "a key that is held down would agree"
    api = "import(`${document.querySelector('script[src]').src}/../api.js`)"
    colleague = ".then(({ ask }) => ask('POST', '/v1/services/elog/scale', { replicas: 1 })).then(arguments[0])"
    page.browser.execute_async_script(api + colleague)
    page.press("Roll back", "#ask")
    page.says("was changed while this was open", "#ask .refusal")
    page.wait("the field to follow the colleague", lambda: field.get_property("value") == "1")
    assert sum("status of 412" in text for text in page.complaints()) == 1, "a double click is sent twice"
    page.press("Cancel", "#ask")
    # An answer is lost, and the reader presses again.
    page.press("Roll back", "main")
    page.says("newest release is 2", "#ask")
    page.browser.execute_script("const real = fetch; fetch = (to, how) => how.method !== 'POST' ? real(to, how)"
                                " : real(to, how).then(() => { fetch = real; throw new TypeError(); })")
    page.press("Roll back", "#ask")
    page.says("cannot be reached", "#ask .refusal")
    page.press("Roll back", "#ask")
    page.says("Accepted: orchctl service rollback elog", "#said")
    dom = api.replace("api.js", "dom.js")
    typing = """.then(({ h, show }) => {
      const place = document.body.appendChild(h("div"));
      show(place, h("ul", { key: "why" }), h("p", {}, h("input")));
      place.querySelector("input").focus();
      show(place, h("p", {}, h("input")));
      const isKept = place.contains(document.activeElement);
      place.remove();
      return isKept;
    }).then(arguments[0])"""
    assert page.browser.execute_async_script(dom + typing), "a field loses its focus when something above it goes"
    twins = """const place = h("div");
    for (const round of "12") show(place, [..."ab"].map((text) => h("p", { key: "web 1" }, text + round)));
    return place.textContent;"""
    assert page.run("dom.js", "h, show", twins) == "a2b2", "one of two rows with the same key goes"

    page.go("#/services/ispyb", "ispyb")
    assert not page.text("#said"), "what was accepted for another service is still said"
    page.wait("three curves", lambda: len(page.browser.find_elements(By.CSS_SELECTOR, ".curves .line")) == 3)
    page.wait("the release as a mark", lambda: page.browser.find_element(By.CSS_SELECTOR, ".curves .release-mark"))
    page.press("day", "#main", "a")
    page.wait("the day", lambda: page.text("[aria-current]") == "day")

    page.press("2", "[aria-labelledby=history]", "a")
    page.says("template.container.image", "[aria-labelledby=changes]")
    page.says("jobs 48213", "dl")

    # A bookmark, or Back after a login.
    page.go("#/login", "user-office-sync")
    page.browser.set_window_size(1440, 500)
    page.browser.execute_script("scrollTo(0, 300); location.hash = '#/users'")
    page.says("Users", "main h1")
    page.browser.back()
    page.wait("the place where the reader was", lambda: page.browser.execute_script("return scrollY") == 300)
    page.browser.set_window_size(1440, 1000)

    page.go("#/stacks/mx", "mx")
    page.says("elog", "tbody")
    page.says("All of it serves", ".lead")
    skip = "document.querySelector('.skip').click(); return [location.hash, document.activeElement.id]"
    assert page.browser.execute_script(skip) == ["#/stacks/mx", "main"], "skipping the bar leaves the page"
    page.go("#/crons", "Crons")
    page.says("12 4 * * *", "tbody")
    page.press("complete", "tbody", "a")
    page.says("nightly-", "main h1")
    page.says("synced", ".logs")
    again = """const real = fetch;
    const list = document.body.appendChild(logs("tasks", "made-up", 200, ""));
    async function open(answer, word) {
      fetch = (to, how) => (to.includes("made-up") ? answer() : real(to, how));
      list.dataset.logs += word;
      tend();
      while (!list.textContent.includes(word)) await new Promise((resolve) => setTimeout(resolve, 5));
    }
    const ending = (end) => async () => new Response(`{"at": "1", "line": "panic"}\\n{"end": "${end}"}`);
    await open(ending("first"), "first");
    const line = list.firstChild;
    await open(ending("second"), "second");
    await open(() => Promise.reject(new TypeError()), "reached");
    const isKept = list.firstChild === line && list.childElementCount === 2;
    list.remove();
    tend();
    fetch = real;
    return isKept;"""
    assert page.run("logs.js", "logs, tend", again), "lines go when their stream is opened anew"
    page.go("#/volumes", "Volumes")
    page.says("None.")
    page.go("#/users", "Users")
    page.do("Disable", "orchctl user update ann --disable")
    page.says("disabled", "tbody")
    page.do("Enable", "orchctl user update ann --enable")

    page.go("#/nodes/" + node, node)
    page.do("Pause", f"orchctl node pause {node}")
    page.do("Activate", f"orchctl node activate {node}")
    page.do("Drain", f"orchctl node drain {node}")
    page.says("is drained")

    page.go("#/audit", "Audit")
    page.says("deploy", "tbody")
    page.browser.find_element(By.ID, "filter").send_keys("no such word")
    page.wait("no record", lambda: not page.text("tbody"))
    page.draw_anew()
    assert not page.text("tbody"), "an event shows the records that the filter hides"
    # It ends only if the page looks once its stream is open. A hidden tab has no other reason to.
    gap = """const real = fetch;
    let open, looked;
    const look = () => new Promise((resolve) => (looked = resolve));
    fetch = (to, how) => {
      if (to === "/v1/events") return new Promise((resolve) => (open = resolve));
      if (to === "/v1/overview") looked();
      return real(to, how);
    };
    const before = look();
    performance.getEntriesByType = () => [{ nextHopProtocol: "http/1.1" }];
    document.dispatchEvent(new Event("visibilitychange"));
    delete performance.getEntriesByType;
    Object.defineProperty(document, "hidden", { value: true });
    return before.then(() => {
      open(new Response(new ReadableStream({ start: (stream) => stream.enqueue(new TextEncoder().encode("id: 1.0\\n")) })));
      return look();
    });"""
    page.browser.execute_script(gap)

    page.browser.get(page.origin + "#/services/removed")
    page.browser.refresh()
    page.says("removed", "main .refusal")
    page.says("managers", "#bar")

    page.press("Log out", "#bar")
    page.says("Log in", "main h1")
    page.browser.refresh()
    page.says("Log in", "main h1")
    page.browser.get(link)
    page.says("used already")
    page.end(["status of 404", "status of 401"])


def login(url, name, password, ready):
    page = Page(url, "390,800")
    page.says("Log in", "main h1")

    def enter(word):
        for field, text in [("user", name), ("password", word)]:
            item = page.browser.find_element(By.NAME, field)
            item.clear()
            item.send_keys(text)
        page.press("Log in", "form")

    enter("wrong")
    page.says("the name or the password is wrong", "#refusal")
    enter(password)
    page.says("ldap:" + name, "#bar")
    page.go("#/services/ispyb", "ispyb")
    page.wait("their own service's buttons", lambda: page.find("Scale"))
    page.go("#/services/shop", "shop")
    page.says("Replicas")
    assert not page.browser.find_elements(By.CSS_SELECTOR, "main button"), page.text()
    wide = page.browser.execute_script("return document.documentElement.scrollWidth - innerWidth")
    assert wide <= 0, f"{wide} pixels do not fit on a telephone"
    open(ready, "w").close()
    page.says("Log in", "main h1")
    page.says("is disabled", "#said")
    # Browsers tell of each refusal themselves.
    page.end(expected=["the server responded with a status of 40"])


def wall(url):
    page = Page(url, "1920,1080")
    page.says("All 2 services serve", "h1")
    page.says("ispyb", "[aria-labelledby=places]")
    busy = """const [real, done] = [fetch, arguments[0]];
    let looks = 0;
    fetch = (to, how) => {
      looks += to === "/v1/overview";
      return new Promise((resolve) => setTimeout(resolve, 20)).then(() => real(to, how));
    };
    const events = setInterval(() => document.dispatchEvent(new Event("visibilitychange")), 5);
    const began = performance.now();
    setTimeout(() => { clearInterval(events); fetch = real; done(looks - (performance.now() - began) / 250); }, 1500);"""
    assert page.browser.execute_async_script(busy) <= 2, "while a lot happens, there is no pause between two looks"
    page.browser.execute_script("window.direct = fetch; fetch = async () => new Response('Bad Gateway', { status: 502 });"
                                "document.dispatchEvent(new Event('visibilitychange'))")
    page.says("You see what was before", "#lost")
    assert page.browser.title.startswith("No answer"), "a hidden tab goes on to say that all serve"
    page.says("ispyb", "[aria-labelledby=places]")
    page.browser.execute_script("fetch = direct")
    page.press("Log in", "#bar", "a")
    page.says("Log in", "main h1")
    page.go("#/services/ispyb", "Log in")
    page.end()


# Notes when the first page is painted, and when each name that is looked for first is.
WATCH = """
const painted = note => requestAnimationFrame(() => requestAnimationFrame(note));
window.times = {};
new MutationObserver(() => {
  if (!("first" in times) && document.querySelector("h1.summary")) {
    times.first = null;
    painted(() => times.first = performance.now());
  }
  for (const name of (document.querySelector("main")?.textContent ?? "").match(/change-\\d+x/g) ?? [])
    if (!(name in times)) {
      times[name] = null;
      painted(() => times[name] = Date.now());
    }
}).observe(document, { childList: true, characterData: true, subtree: true });
"""


def measure(link, loads, changes, ready):
    """Prints milliseconds: of loads of the first page, of its data alone, and when each change was seen."""
    page = Page(link)
    page.wait("the first page", lambda: page.text("h1"))
    page.browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": WATCH})
    data = "return performance.getEntriesByType('resource').find(each => each.name.includes('/v1/overview')).duration"
    first, alone = [], []
    for _ in range(int(loads)):
        page.browser.refresh()
        first.append(page.wait("the first page", lambda: page.browser.execute_script("return times.first")))
        alone.append(page.browser.execute_script(data))
    open(ready, "w").close()
    seen = "return Object.entries(times).filter(([name, at]) => name != 'first' && at).map(([, at]) => at)"
    page.wait("all changes", lambda: len(page.browser.execute_script(seen)) == int(changes))
    print(json.dumps({"first": first, "alone": alone, "seen": page.browser.execute_script(seen)}))


{"tour": tour, "login": login, "wall": wall, "measure": measure}[sys.argv[1]](*sys.argv[2:])
print("done")
