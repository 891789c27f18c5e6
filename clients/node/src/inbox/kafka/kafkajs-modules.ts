/** Finds classes that KafkaJS does not export.  It is CommonJS, and so in require.cache even if it was imported. */

/** Returns the prototype from each loaded copy of a module, if it has these methods. */
export function loadedPrototypes<Class>(modulePath: RegExp, ...methods: (keyof Class)[]): Class[] {
  const modules = typeof require === 'function' ? { ...require.cache } : {};
  return Object.entries(modules)
    .filter(([path]) => modulePath.test(path))
    .map(([, module]) => (module?.exports as { prototype?: Class } | undefined)?.prototype)
    .filter((prototype): prototype is Class => methods.every((method) => prototype?.[method]));
}
