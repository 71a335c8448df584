// The body of a WebDriver script: the page's violations of WCAG 2.2 AA.
const runOnly = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"];
const { scrollWidth, clientWidth } = document.documentElement;
const describe = ({ id, nodes: [first] }) =>
  `${id}: ${first.html} ${first.failureSummary}`;

return axe
  .run({ runOnly, resultTypes: ["violations"], preload: false })
  .then((result) => {
    const found = result.violations.map(describe);
    if (scrollWidth > clientWidth)
      found.push("reflow: the page scrolls sideways");
    if (!result.passes.some(({ id }) => id === "color-contrast"))
      found.push("no contrast was checked");
    return found;
  });
