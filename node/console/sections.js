// The seven entries of the navigation, and the views behind each.
//
// The first view of a section has the section's address, such as `#diagnose`. The others follow a
// slash, such as `#diagnose/trace`.

const view = (name, title, isListed = true) => ({ name, title, isListed });
const section = (title, ...views) => ({ title, path: title.toLowerCase(), views });

export const SECTIONS = [
  section(
    "Devices",
    view("devices", "Fleet"),
    view("alarms", "Alarms"),
    view("watches", "Watches"),
    view("shadows", "Shadows"),
    view("deltas", "Deltas"),
    view("hardware", "Hardware"),
    view("device", "Device", false),
  ),
  section("Data", view("topics", "Topics"), view("plots", "Plots and export")),
  section(
    "Rules",
    view("rules", "Rules"),
    view("entities", "Entities"),
    view("sinks", "Sinks"),
    view("bridges", "Bridges"),
  ),
  section("Updates", view("rollouts", "Updates")),
  section("Nodes", view("cluster", "Nodes"), view("sites", "Sites")),
  section(
    "Diagnose",
    view("clients", "Clients"),
    view("ways", "Message traces"),
    view("trace", "Trace"),
    view("actors", "Actors"),
  ),
  section(
    "Settings",
    view("people", "People"),
    view("keys", "API keys"),
    view("access", "Access"),
    view("config", "Configuration"),
    view("audit", "Audit log"),
  ),
];

const VIEWS = SECTIONS.flatMap(({ views }) => views);

export function sectionOf(name) {
  return SECTIONS.find(({ views }) => views.some((one) => one.name === name)) ?? SECTIONS[0];
}

export function pathOf(name) {
  const { path, views } = sectionOf(name);
  return views[0].name === name ? path : `${path}/${name}`;
}

export function titleOf(name) {
  const { title, views } = sectionOf(name);
  return views.slice(1).find((one) => one.name === name)?.title ?? title;
}

/** The name of the view at an address. An unknown address leads to the start. */
export function viewAt(path) {
  return (VIEWS.find(({ name }) => pathOf(name) === path) ?? VIEWS[0]).name;
}
