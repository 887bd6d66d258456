// Bundles the console in memory. The result depends only on the sources and the locked packages.
import { readdirSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { fileURLToPath } from "node:url";
import { build, type Metafile } from "esbuild";

export const ROOT = fileURLToPath(new URL("..", import.meta.url));

export interface Bundle {
  /** The content of each file that is served, by its name. */
  files: Map<string, string>;
  /** The names of the npm packages that have code in the files. */
  packages: string[];
}

export async function bundle({ minify = true } = {}): Promise<Bundle> {
  const { outputFiles, metafile } = await build({
    absWorkingDir: ROOT,
    entryPoints: { app: "src/main.tsx" },
    outdir: "dist",
    bundle: true,
    splitting: true,
    format: "esm",
    target: ["chrome140", "firefox133", "safari18.2"],
    minify,
    // Short lines keep the differences between two commits of the built files small.
    lineLimit: 500,
    legalComments: "none",
    metafile: true,
    write: false,
  });
  const names = fixedNames(metafile);
  const files = new Map<string, string>();
  for (const { path, text } of outputFiles) {
    const name = names.get(basename(path));
    if (!name) continue;
    const renamed = [...names].reduce((code, [from, to]) => code.replaceAll(from, to), text);
    files.set(name, renamed);
  }
  for (const name of readdirSync(join(ROOT, "static"))) {
    files.set(name, readFileSync(join(ROOT, "static", name), "utf8"));
  }
  files.set("index.html", withPreloads(files.get("index.html") ?? "", metafile, names));
  return { files, packages: bundledPackages(metafile) };
}

/**
 * Maps esbuild's names, which contain hashes, to names that stay the same between builds. The style
 * sheets of lazy chunks get no name, because app.css already has their rules.
 */
function fixedNames({ outputs }: Metafile): Map<string, string> {
  const names = new Map([["app.css", "app.css"]]);
  for (const path of Object.keys(outputs).filter((path) => path.endsWith(".js"))) {
    const stem = basename(path, ".js").replace(/-[A-Z0-9]{8}$/, "");
    const taken = [...names.values()];
    let name = `${stem}.js`;
    for (let i = 2; taken.includes(name); i++) name = `${stem}-${i}.js`;
    names.set(basename(path), name);
  }
  return names;
}

/** Names the chunks that app.js imports, so that the browser fetches them at the same time. */
function withPreloads(html: string, { outputs }: Metafile, names: Map<string, string>): string {
  const links = (outputs["dist/app.js"]?.imports ?? [])
    .filter(({ kind }) => kind === "import-statement")
    .map(({ path }) => `  <link rel="modulepreload" href="${names.get(basename(path))}" />\n  `);
  return html.replace("</head>", `${links.join("")}</head>`);
}

function bundledPackages({ outputs }: Metafile): string[] {
  const inputs = Object.values(outputs).flatMap((output) => Object.entries(output.inputs));
  const names = inputs
    .filter(([, { bytesInOutput }]) => bytesInOutput > 0)
    .flatMap(([path]) => /^node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path)?.[1] ?? []);
  return [...new Set(names)].sort();
}
