// Lints, type-checks and tests the web UI, then writes `built/`, which the node serves.
//
//   node build.mjs            formats the source and builds the UI
//   node build.mjs --check    fails if the source is not formatted or `built/` is stale; CI runs this
//   node build.mjs --quick    builds without the linter, the type check and tests
//
// `cargo xtask tools` installs the npm packages in `target/tools/node`. Set GRAPEVINE_TOOLS to use another directory.
import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { gunzipSync, gzipSync } from "node:zlib";

const here = dirname(fileURLToPath(import.meta.url));
const tools = resolve(process.env.GRAPEVINE_TOOLS ?? join(here, "../../target/tools"));
const modules = join(tools, "node/node_modules");
const esbuild = createRequire(join(modules, "_"))("esbuild");

/** Bytes that the first visit may take over the wire. */
const WIRE_MAX = 300_000;
/** What the first visit fetches, and what is fetched once somebody needs it. */
const FILES = ["index.html", "icon.svg", "app.css", "app.js"];
const LATER = ["plot.js", "markdown.js", "fleet.js"];
/** Smaller files cost more to unpack than to send. */
const PACKED_MIN = 1024;

export const options = {
  absWorkingDir: here,
  entryPoints: { app: "src/main.tsx", style: "src/style.css" },
  bundle: true,
  splitting: true,
  chunkNames: "[name]",
  minify: true,
  format: "esm",
  target: ["chrome123", "firefox120", "safari17.5"],
  jsx: "automatic",
  jsxImportSource: "preact",
  nodePaths: [modules],
  legalComments: "inline",
  charset: "utf8",
  write: false,
  outdir: "built",
  logLevel: "warning",
};

/** What the node serves, by name. */
export async function make() {
  const { outputFiles } = await esbuild.build(options);
  const made = new Map(outputFiles.map((file) => [file.path.split("/").at(-1), file.text]));
  const unserved = [...made.keys()].find((name) => name.endsWith(".js") && ![...FILES, ...LATER].includes(name));
  if (unserved) throw new Error(`the node does not serve ${unserved}; a file that is loaded on demand must share no imports with app.js`);
  made.set("app.css", made.get("style.css"));
  for (const name of ["index.html", "icon.svg"]) made.set(name, readFileSync(join(here, "src", name), "utf8"));
  // Under an address with its version a file never changes, so a browser that has it need not ask.
  const version = (name) => createHash("sha256").update(made.get(name)).digest("hex").slice(0, 12);
  made.set("index.html", made.get("index.html").replace(/page\/(app\.\w+)/g, (path, name) => `${path}?v=${version(name)}`));
  return new Map([...FILES, ...LATER].map((name) => [name, made.get(name)]));
}

/** The same as the node serves it: text, and compressed where that is worth it. */
function served(made) {
  const packed = [...made].filter(([, text]) => text.length >= PACKED_MIN).map(([name, text]) => [`${name}.gz`, gzipSync(text, { level: 9 })]);
  return new Map([...made, ...packed]);
}

function run(program, args, environment = {}) {
  const { status, error } = spawnSync(program, args, { stdio: "inherit", cwd: here, env: { ...process.env, ...environment } });
  if (error || status !== 0) throw new Error(`${program} ${args.join(" ")}: ${error ?? `status ${status}`}`);
}

/** Lints and formats the TypeScript files that `biome-exempt.json` does not list. */
function lint(canWrite) {
  const biome = join(modules, "@biomejs/biome/bin/biome");
  if (canWrite) run(process.execPath, [biome, "format", "--write"]);
  run(process.execPath, [biome, "check", "--error-on-warnings"]);
}

/** Runs in a folder from which the packages are found, whatever folder they lie in. */
async function verify() {
  const folder = mkdtempSync(join(tools, "page-"));
  try {
    const paths = Object.fromEntries(["preact", "uplot", "marked"].flatMap((name) => [[name, [join(modules, name)]], [`${name}/*`, [join(modules, name, "*")]]]));
    const config = { extends: join(here, "tsconfig.json"), compilerOptions: { paths }, include: ["src", "tests"].map((name) => join(here, name)) };
    writeFileSync(join(folder, "tsconfig.json"), JSON.stringify(config));
    run(process.execPath, [join(modules, "typescript/bin/tsc"), "--project", folder]);
    await esbuild.build({ ...options, entryPoints: ["tests/all.ts"], platform: "node", target: "node20", minify: false, write: true, outdir: folder, outExtension: { ".js": ".mjs" } });
    run(process.execPath, ["--test", join(folder, "all.mjs")], { TZ: "Europe/Berlin" });
  } finally {
    rmSync(folder, { recursive: true });
  }
}

if (resolve(process.argv[1] ?? "") === fileURLToPath(import.meta.url)) {
  const mode = process.argv[2];
  if (mode !== "--quick") {
    lint(mode !== "--check");
    await verify();
  }
  const made = await make();
  const files = served(made);
  const wire = FILES.reduce((sum, name) => sum + (files.get(`${name}.gz`) ?? files.get(name)).length, 0);
  if (wire > WIRE_MAX) throw new Error(`the first visit downloads ${wire} bytes; the limit is ${WIRE_MAX}`);
  mkdirSync(join(here, "built"), { recursive: true });
  for (const [name, content] of files) {
    const path = join(here, "built", name);
    if (mode !== "--check") writeFileSync(path, content);
    // Another zlib packs the same in other bytes.
    else if (!existsSync(path) || (name.endsWith(".gz") ? gunzipSync(readFileSync(path)).toString() !== made.get(name.slice(0, -3)) : readFileSync(path, "utf8") !== content)) {
      throw new Error(`node/page/built/${name} is stale; run \`node node/page/build.mjs\``);
    }
  }
  console.log(`the first visit downloads ${wire} bytes compressed`);
}
