// An application's handlers for Next.js and Hono.  An item such as "status 204" asks for an empty response.

import type { Context } from 'hono';
import { setCookie } from 'hono/cookie';
import { createMiddleware } from 'hono/factory';
import type { StatusCode } from 'hono/utils/http-status';
import { insertPurchase, userOf } from './purchases.js';

interface User {
  id?: string;
}

interface Environment {
  Variables: { user: User };
}

async function itemOf(type: string | null | undefined, body: Pick<Request, 'json' | 'formData'>): Promise<string> {
  if (type?.includes('form')) return String((await body.formData()).get('item'));
  return (await body.json()).item;
}

export async function authenticate(request: Request): Promise<User | undefined> {
  return userOf(request.headers.get('Authorization'));
}

export async function placeOrder(user: User, request: Request): Promise<Response> {
  const item = await itemOf(request.headers.get('Content-Type'), request);
  const { id } = await insertPurchase(String(user.id), item);
  const headers = [
    ['location', `/orders/${id}`],
    ['set-cookie', 'a=secret'],
    ['set-cookie', 'b=secret'],
  ];
  const options = { status: 201, headers: headers as [string, string][] };
  if (item.startsWith('status ')) return new Response(null, { ...options, status: Number(item.slice(-3)) });
  return Response.json({ id, item }, options);
}

export const requireUser = createMiddleware<Environment>(async (c, next) => {
  const user = userOf(c.req.header('Authorization'));
  if (!user) return c.body(null, 401);
  c.set('user', user);
  await itemOf(c.req.header('Content-Type'), c.req); // as a validator does
  await next();
});

export async function createOrder(c: Context<Environment>): Promise<Response> {
  const item = await itemOf(c.req.header('Content-Type'), c.req);
  const { id } = await insertPurchase(String(c.get('user').id), item);
  c.header('location', `/orders/${id}`);
  setCookie(c, 'a', 'secret');
  setCookie(c, 'b', 'secret');
  if (item.startsWith('status ')) return c.body(null, Number(item.slice(-3)) as StatusCode);
  return c.json({ id, item }, 201);
}
