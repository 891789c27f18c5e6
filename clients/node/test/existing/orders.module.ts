// An application's module for NestJS, with a global serializer.  An item such as "status 204" asks for that status.

import {
  Body,
  type CanActivate,
  ClassSerializerInterceptor,
  ConflictException,
  Controller,
  type ExecutionContext,
  HttpCode,
  Injectable,
  Module,
  Post,
  Req,
  Res,
  SerializeOptions,
  StreamableFile,
  UnauthorizedException,
  UseGuards,
} from '@nestjs/common';
import { APP_INTERCEPTOR } from '@nestjs/core';
import { Exclude } from 'class-transformer';
import type { Response } from 'express';
import { Idempotent } from './idempotent.interceptor.js';
import { insertPurchase, userOf } from './purchases.js';

class Purchase {
  @Exclude() margin?: string;
}

class UserGuard implements CanActivate {
  canActivate(context: ExecutionContext) {
    const request = context.switchToHttp().getRequest();
    request.user = userOf(request.get('Authorization'));
    if (!request.user) throw new UnauthorizedException();
    return true;
  }
}

@Injectable()
class Purchases {
  async add(customer: string, item: string) {
    return Object.assign(new Purchase(), await insertPurchase(customer, item));
  }
}

@Controller()
@UseGuards(UserGuard)
class OrdersController {
  constructor(private readonly purchases: Purchases) {}

  @Post('orders')
  @Idempotent('order')
  async create(
    @Req() { user }: { user: { id: string } },
    @Body('item') item: string,
    @Res({ passthrough: true }) response: Response,
  ) {
    const purchase = await this.purchases.add(user.id, item);
    if (item === 'sold out') throw new ConflictException();
    if (item.startsWith('status ')) response.status(Number(item.slice(-3)));
    response.location(`/orders/${purchase.id}`).cookie('a', 'secret').cookie('b', 'secret');
    return purchase;
  }

  @Post('rows')
  @Idempotent('row')
  @SerializeOptions({ type: Purchase })
  createRow() {
    return insertPurchase('asha', 'tea');
  }

  @Post('clicks')
  @Idempotent('click')
  @HttpCode(204)
  async click() {
    await insertPurchase('asha', 'tea');
  }

  @Post('texts')
  @Idempotent('text')
  text() {
    return 'thanks';
  }

  @Post('files')
  @Idempotent('file')
  async file() {
    await insertPurchase('asha', 'tea');
    return new StreamableFile(Buffer.from('receipt'));
  }

  @Post('unmarked')
  unmarked() {
    return this.purchases.add('asha', 'tea');
  }
}

@Module({
  controllers: [OrdersController],
  providers: [Purchases, { provide: APP_INTERCEPTOR, useClass: ClassSerializerInterceptor }],
})
// eslint-disable-next-line @typescript-eslint/no-extraneous-class -- the decorator is all that a module has
export class OrdersModule {}
