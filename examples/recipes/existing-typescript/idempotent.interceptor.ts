// The wrapper for NestJS on Express. main.ts shows how to register it.

import {
  type CallHandler,
  type ExecutionContext,
  Injectable,
  type NestInterceptor,
  type RawBodyRequest,
  SetMetadata,
  StreamableFile,
  UnsupportedMediaTypeException,
} from '@nestjs/common';
import { ApplicationConfig, Reflector } from '@nestjs/core';
import type { Request, Response } from 'express';
import { type Id, json, type NewResponse } from 'pg-idem';
import { lastValueFrom, of } from 'rxjs';
import { runOnce } from './idempotency.js';

const OPERATION = 'idem:operation';
const REPLAYED_HEADERS = ['content-type', 'location'];

export const Idempotent = (operation: string): MethodDecorator => SetMetadata(OPERATION, operation);

@Injectable()
export class IdempotentInterceptor implements NestInterceptor {
  constructor(
    private readonly reflector: Reflector,
    private readonly config: ApplicationConfig,
  ) {}

  async intercept(context: ExecutionContext, next: CallHandler) {
    const operation = this.reflector.get<string | undefined>(OPERATION, context.getHandler());
    if (operation === undefined) return next.handle();
    if (this.config.getGlobalInterceptors()[0] !== this) {
      throw new Error('IdempotentInterceptor must be the first global interceptor, or it could store hidden fields');
    }
    const request = context.switchToHttp().getRequest<RawBodyRequest<Request> & { user?: { id?: Id } }>();
    const response = context.switchToHttp().getResponse<Response>();
    const incoming = {
      principal: request.user?.id,
      key: request.get('Idempotency-Key'),
      method: request.method,
      path: request.originalUrl,
      body: bodyOf(request),
    };
    const { status, headers, body } = await runOnce(operation, incoming, async () => {
      const result = await lastValueFrom(next.handle(), { defaultValue: undefined });
      return render(result, response);
    });
    response.status(status);
    for (const [name, value] of headers) response.setHeader(name, value);
    return of(body.length > 0 ? new StreamableFile(body) : undefined);
  }
}

/** A body that Nest has not kept must not count as empty. */
function bodyOf(request: RawBodyRequest<Request>): Uint8Array {
  const hasBody = Number(request.get('Content-Length')) > 0 || request.get('Transfer-Encoding') !== undefined;
  if (hasBody && !request.rawBody) throw new UnsupportedMediaTypeException();
  return request.rawBody ?? new Uint8Array();
}

/** What Nest would send for the result, which has passed all other interceptors. */
function render(result: unknown, response: Response): NewResponse {
  if (result instanceof StreamableFile) throw new Error('a stream cannot be stored');
  const status = response.statusCode;
  let body: string | Uint8Array = '';
  if (status !== 204 && result !== undefined && result !== null) {
    const isJson = typeof result === 'object';
    body = isJson ? json(status, result).body : String(result);
    if (!response.hasHeader('content-type')) response.type(isJson ? 'json' : 'html');
  }
  const names = REPLAYED_HEADERS.filter((name) => response.hasHeader(name));
  return { status, headers: names.map((name) => [name, String(response.getHeader(name))]), body };
}
