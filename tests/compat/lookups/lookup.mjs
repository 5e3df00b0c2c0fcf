// Prints a line for each name: the name, and its addresses, `none` or `error`.
// It uses c-ares, the resolver that Node has besides the C library's `getaddrinfo`.
import { resolve4, resolve6 } from "node:dns/promises";
import { argv, stdout } from "node:process";

function describe(error) {
  if (error.code === "ENODATA") return [];
  return [error.code === "ENOTFOUND" ? "none" : "error"];
}

for (const name of argv.slice(2)) {
  const families = await Promise.all([resolve4(name).catch(describe), resolve6(name).catch(describe)]);
  stdout.write(`${name} ${families.flat().join(" ")}\n`);
}
