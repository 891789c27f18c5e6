// Prints the public names of the TypeScript package, one a line.  A change that breaks no program only adds lines.
// Options count too, even where their type is not exported; a question mark says that one may be left out.
//
// Usage: node test/releases/typescript-names.cjs FOLDER    with the package, built and with its node_modules

const { createRequire } = require('node:module');
const { resolve } = require('node:path');

const index = resolve(process.argv[2], 'dist/index.d.ts');
const testing = resolve(index, '../testing.d.ts');
const ts = createRequire(index)('typescript');
const program = ts.createProgram([index, testing], { strict: true, module: ts.ModuleKind.Node20, target: ts.ScriptTarget.ES2025 });
const checker = program.getTypeChecker();
const names = new Set();

function isOurs(declaration) {
  return declaration?.getSourceFile().fileName.startsWith(resolve(index, '..'));
}

function isPublic(member) {
  const declaration = member.declarations?.[0];
  return isOurs(declaration) && !member.name.startsWith('#')
    && !(ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.Private);
}

function listSignature(path, signature, above) {
  signature.parameters.forEach((parameter, position) => {
    const optional = checker.isOptionalParameter(parameter.valueDeclaration);
    names.add(`${path}(${position + 1}${optional ? '?' : ''})`);
    listType(`${path}(${position + 1})`, checker.getTypeOfSymbol(parameter), above);
  });
  listType(`${path}()`, signature.getReturnType(), above);
}

function listType(path, type, above) {
  if (above.includes(type)) {
    return;
  }
  const outer = [...above, type];
  for (const part of type.isUnion() ? type.types : []) {
    listType(path, part, outer);
  }
  for (const member of type.getProperties().filter(isPublic)) {
    names.add(`${path}.${member.name}${member.flags & ts.SymbolFlags.Optional ? '?' : ''}`);
    listType(`${path}.${member.name}`, checker.getTypeOfSymbol(member), outer);
  }
  for (const signature of [...type.getCallSignatures(), ...type.getConstructSignatures()]) {
    if (isOurs(signature.declaration)) {
      listSignature(path, signature, outer);
    }
  }
}

function listModule(declarations, prefix) {
  const values = require(declarations.replace(/\.d\.ts$/, '.js'));
  for (const alias of checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(declarations)))) {
    const symbol = alias.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(alias) : alias;
    const name = prefix + alias.name;
    if (symbol.flags & ts.SymbolFlags.Type) {
      names.add(`type ${name}`);
      listType(name, checker.getDeclaredTypeOfSymbol(symbol), []);
    }
    if (alias.name in values) {
      names.add(`value ${name}`);
      listType(name, checker.getTypeOfSymbol(symbol), []);
    }
  }
}

listModule(index, '');
listModule(testing, 'testing/');
console.log([...names].sort().join('\n'));
