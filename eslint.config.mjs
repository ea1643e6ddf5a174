// Lints the JavaScript of the pages: `npx eslint .`. Imports nothing, so that it needs no
// package.json.

const browser = ["AbortSignal", "clearTimeout", "document", "fetch", "location", "sessionStorage", "setTimeout"];
const player = ["addEventListener", "dispatchEvent", "Event", "history", "matchMedia", "navigator", "requestAnimationFrame", "URLSearchParams"];
const markup = ["innerHTML", "outerHTML", "insertAdjacentHTML", "write"];
const rules = [
  "array-callback-return", "consistent-return", "curly", "eqeqeq", "no-const-assign", "no-constant-condition",
  "no-dupe-keys", "no-empty", "no-eval", "no-fallthrough", "no-implied-eval", "no-new-func", "no-redeclare",
  "no-self-compare", "no-shadow", "no-undef", "no-unreachable", "no-unsafe-optional-chaining",
  "no-unused-expressions", "no-unused-vars", "no-var", "prefer-const", "use-isnan", "valid-typeof",
];

export default [
  { ignores: ["**/target/"] },
  {
    files: ["server/member/src/**/*.js", "play/src/**/*.js"],
    languageOptions: { globals: Object.fromEntries([...browser, ...player].map((name) => [name, "readonly"])) },
    rules: {
      ...Object.fromEntries(rules.map((name) => [name, "error"])),
      "no-restricted-properties": ["error", ...markup.map((property) => ({ property, message: "Use textContent." }))],
    },
  },
];
