"use strict";

// Refreshes the page while it is visible, and adds keys. Everything else works without this script.

const SECONDS = 3;
const main = document.getElementById("main");
const button = document.getElementById("pause");
let paused = localStorage.getItem("paused") === "yes";
let answered = Date.now();
let pointer = null; // the last event of a mouse over the page

function showPause() {
  button.textContent = paused ? "Resume updates" : "Pause updates";
  button.setAttribute("aria-pressed", paused);
}

// Why the page must not change now. A refresh would discard text that the user is typing or has selected.
function hindrance() {
  const fields = [...main.querySelectorAll("input:not([type=checkbox], [type=hidden]), textarea, select")];
  const changed = (field) => field.matches("select") ? !field.selectedOptions[0]?.defaultSelected && field.selectedIndex > 0 : field.value !== field.defaultValue;
  if (paused) return "Updates are paused. Press p to resume them.";
  if (fields.some((field) => field === document.activeElement || changed(field))) return "Updates wait while you edit a field.";
  return String(getSelection()) ? "Updates wait while text is selected." : "";
}

// Says why the page is not current. An empty text removes the notice.
function say(text, stale = false) {
  const away = document.getElementById("away");
  if (away.textContent !== text) away.textContent = text;
  away.hidden = !text;
  away.classList.toggle("bad", stale);
  main.classList.toggle("stale", stale);
}

function complain(why) {
  const seconds = Math.round((Date.now() - answered) / 1000);
  say(`${why} The page shows what was known ${seconds < 100 ? `${seconds}s` : `${Math.round(seconds / 60)}m`} ago, and tries again.`, true);
}

// The cards of a narrow window show these labels: see the style sheet.
function label(part) {
  for (const table of part.querySelectorAll(".scroll table")) {
    const heads = [...table.querySelectorAll("thead th")].map((head) => head.textContent.trim());
    for (const cell of table.querySelectorAll("tbody td:not([data-label], [colspan], .actions)")) {
      const title = cell.cellIndex === (cell.parentElement.cells[0].querySelector("input") ? 1 : 0) && !cell.matches(".number");
      if (!title && !cell.querySelector("input") && heads[cell.cellIndex]) cell.dataset.label = heads[cell.cellIndex];
    }
  }
}

// Shows the value of one bar of a chart, or of none. Screen readers read it out.
function choose(plot, number) {
  const all = [...plot.querySelectorAll(".full")];
  all.forEach((each, n) => each.classList.toggle("chosen", n === number));
  plot.querySelector(".reading").textContent = all[number]?.textContent ?? "";
}

function chosen(plot) {
  return [...plot.querySelectorAll(".full")].findIndex((each) => each.matches(".chosen"));
}

function controls(part) {
  return [...part.querySelectorAll("a[href], button, input:not([type=hidden]), summary, .plot")];
}

// What identifies a control in the next version of the page, in which its row may have moved.
function identity(control) {
  if (control.matches("summary")) return control.parentElement.id;
  return JSON.stringify([control.tagName, control.id, control.getAttribute("href"), control.name, control.value]);
}

function twin(control, before, after) {
  const same = (each) => identity(each) === identity(control);
  return after.filter(same)[before.filter(same).indexOf(control)];
}

// What a click would hit: a control, and its row. Empty if the pointer is on neither.
function underPointer() {
  const element = pointer && document.elementFromPoint(pointer.clientX, pointer.clientY);
  if (!element || !main.contains(element) || element.closest(".plot")) return "";
  const row = element.closest("tbody tr");
  const control = element.closest("a[href], button, input, summary");
  return [control && identity(control), row && (row.querySelector("a[href]")?.getAttribute("href") ?? row.cells[0].textContent)].join("");
}

function replace(page) {
  const fresh = page.getElementById("main");
  const [before, after] = [controls(main), controls(fresh)];
  const ticked = before.filter((each) => each.checked).map((each) => twin(each, before, after));
  if (ticked.includes(undefined)) {
    return say("A row that you have selected has left this list. The page stays as it is while that row is selected.");
  }
  for (const each of ticked) each.checked = true;
  const open = new Map([...main.querySelectorAll("details[id]")].map((each) => [each.id, each.open]));
  for (const each of fresh.querySelectorAll("details[id]")) {
    if (open.has(each.id)) each.open = open.get(each.id);
  }
  const place = before.indexOf(document.activeElement);
  const focus = place < 0 ? null : twin(before[place], before, after) ?? after[Math.min(place, after.length - 1)] ?? main;
  const scrolled = [...main.querySelectorAll(".scroll")].map((each) => each.scrollLeft);
  const bars = [...main.querySelectorAll(".plot")].map(chosen);
  const [old, focused, top, aim] = [[...main.childNodes], document.activeElement, scrollY, underPointer()];
  const show = (nodes, control) => {
    main.replaceChildren(...nodes);
    control?.focus({ preventScroll: true });
    main.querySelectorAll(".scroll").forEach((each, n) => { each.scrollLeft = scrolled[n] || 0; });
    main.querySelectorAll(".plot").forEach((each, n) => choose(each, bars[n]));
  };
  label(fresh);
  show([...fresh.childNodes], focus);
  if (aim && aim !== underPointer()) { // the browser has not painted the new page yet
    show(old, focus && focused);
    scrollTo(scrollX, top);
    return say("Updates wait, because they would move what is under the pointer. Move it aside.");
  }
  answered = Date.now();
  say("");
  main.dispatchEvent(new Event("refreshed"));
}

// The search of all lists goes on by itself, through five million rows of each list. After that or an error, its link remains.
async function searchOn() {
  for (let pages = 0; pages < 50; pages++) {
    const onward = main.querySelector("#progress a[rel=next]");
    if (!onward) return;
    const page = new DOMParser().parseFromString(await (await fetch(onward.href)).text(), "text/html");
    if (!page.getElementById("found")) return;
    label(page);
    document.getElementById("found").append(...page.getElementById("found").children);
    document.getElementById("progress").replaceChildren(...page.getElementById("progress").childNodes);
  }
}

function refreshLater() {
  setTimeout(refresh, main.querySelector(".stream.live") ? 500 : SECONDS * 1000);
}

async function refresh() {
  if (hindrance()) {
    say(hindrance());
  } else if (document.visibilityState === "visible") {
    try {
      const answer = await fetch(location.href, { headers: { Accept: "text/html" }, signal: AbortSignal.timeout(15000) });
      if (answer.redirected) return location.replace(answer.url);
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      if (page.querySelector("main.login")) return location.reload();
      if (!answer.ok) complain(page.querySelector(".note.bad")?.textContent || page.body.textContent);
      else if (hindrance()) say(hindrance());
      else if (!pointer?.buttons) replace(page); // a click is lost if its target is replaced while the button is down
    } catch {
      complain("The console does not answer.");
    }
  }
  refreshLater();
}

button.addEventListener("click", () => {
  paused = !paused;
  localStorage.setItem("paused", paused ? "yes" : "no");
  showPause();
  say(hindrance());
});

for (const name of ["pointermove", "pointerdown", "pointerup"]) {
  document.addEventListener(name, (event) => { pointer = event.pointerType === "touch" ? null : event; });
}
for (const name of ["pointerleave", "pointercancel", "keydown"]) {
  document.documentElement.addEventListener(name, () => { pointer = null; });
}

function point(event) {
  const plot = event.target.closest(".plot");
  for (const each of main.querySelectorAll(".plot")) {
    if (each === plot) choose(plot, [...plot.querySelectorAll(".full")].indexOf(event.target));
    else if (each !== document.activeElement) choose(each, -1);
  }
}

// A pointer that rests on a chart fires neither event, so it does not override the arrow keys.
main.addEventListener("pointermove", point);
main.addEventListener("pointerdown", point);

main.addEventListener("focusout", (event) => {
  if (event.target.matches(".plot")) choose(event.target, -1);
});

main.addEventListener("keydown", (event) => {
  if (!event.target.matches(".plot") || event.altKey || event.metaKey) return;
  const last = event.target.querySelectorAll(".full").length - 1;
  const now = chosen(event.target);
  const next = { ArrowLeft: now < 0 ? last : Math.max(now - 1, 0), ArrowRight: Math.min(now + 1, last), Home: 0, End: last, Escape: -1 }[event.key];
  if (next === undefined) return;
  choose(event.target, next);
  event.preventDefault();
});

document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input:not([type=checkbox]), textarea, select")) return;
  const link = document.querySelector(`header a[data-key="${CSS.escape(event.key)}"]`);
  if (link) link.click();
  else if (event.key === "p" && !button.hidden) button.click();
  else if (event.key === "/") document.getElementById("search").focus();
  else return;
  event.preventDefault();
});

// On a phone, the rows come first: the filters are collapsed unless one has a value.
const filters = document.getElementById("filters");
if (filters && matchMedia("(max-width: 640px)").matches) {
  filters.open = [...filters.querySelectorAll("input:not([type=hidden]), select")].some((field) => field.value);
}

showPause();
label(main);
searchOn();
if (!main.querySelector(".ask, .mistake, .still")) {
  button.hidden = false;
  refreshLater();
}
