// Prints a line for each name: the name, and its addresses, `none` or `error`.
// It uses c-ares, the resolver that Node has besides the C library's `getaddrinfo`.
// c-ares applies no search list there, so a name without a dot goes to `getaddrinfo`.
// For an IP address, the result is its reverse name.
import { lookup, resolve4, resolve6, reverse } from "node:dns/promises";
import { isIP } from "node:net";
import { argv, stdout } from "node:process";

function describe(error) {
  if (error.code === "ENODATA") return [];
  return [error.code === "ENOTFOUND" ? "none" : "error"];
}

async function lookUp(name) {
  if (isIP(name)) return reverse(name).catch(describe);
  if (!name.includes(".")) return lookup(name).then(({ address }) => [address], describe);
  const families = await Promise.all([resolve4(name).catch(describe), resolve6(name).catch(describe)]);
  return families.flat();
}

for (const name of argv.slice(2)) {
  stdout.write(`${name} ${(await lookUp(name)).join(" ")}\n`);
}
