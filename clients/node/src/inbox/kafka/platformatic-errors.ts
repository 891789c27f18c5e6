/** @platformatic/kafka wraps its errors in layers. */

export interface Layer {
  code?: string;
  apiId?: string;
  errors?: Layer[];
  cause?: unknown;
  response?: unknown;
}

export function layersOf(error: unknown): Layer[] {
  const layer = error as Layer;
  return [layer, ...(layer.errors ?? (layer.cause ? [layer.cause] : [])).flatMap(layersOf)];
}
